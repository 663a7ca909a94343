# A pod in which the volume of a stopped node of kubernetes.yml is saved or recovered. The commands
# in docs/operations/kubernetes.md stop all nodes, and fill in the node's number.
apiVersion: v1
kind: Pod
metadata:
  name: trilith-recover-NUMBER
  labels: {app.kubernetes.io/name: trilith-recover}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  # As process 1, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    runAsGroup: 999
    fsGroup: 999
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: recover
      image: trilith
      command: [sleep, infinity]
      # For signed backups, add BACKUP_PUBLIC_KEYS.
      env:
        - name: BACKUP_DESTINATION
          value: REMOTE:PATH
        # After a total loss, the volume knows neither the node's address nor its peers.
        - name: NAMESPACE
          valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
        - name: DOMAIN
          value: trilith-nodes.$(NAMESPACE).svc
        - name: TRILITH_ADDRESS
          value: trilith-NUMBER.$(DOMAIN):8080
        - name: TRILITH_VIEW
          value: trilith-0.$(DOMAIN):8080,trilith-1.$(DOMAIN):8080,trilith-2.$(DOMAIN):8080
        - name: TRILITH_DATA_DIR
          value: /var/lib/trilith/data
      resources:
        requests: {cpu: 500m, memory: 1Gi}
        limits: {memory: 2Gi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/trilith}
        - {name: credentials, mountPath: /etc/trilith, readOnly: true}
        - {name: tmp, mountPath: /tmp}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-trilith-NUMBER}
    - name: credentials
      secret: {secretName: trilith-backup, defaultMode: 0440, optional: true}
    - name: tmp
      emptyDir: {}
