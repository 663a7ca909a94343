# The log archive of the cluster of kubernetes.yml or kubernetes-zones.yml. It complements the backups
# of kubernetes-backup.yml, and has the same Secret and destination: see docs/operations/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: trilith-archive
  labels: {app.kubernetes.io/name: trilith-archive}
spec:
  # One pod has the claim. The other takes over within seconds, whereas Kubernetes needs minutes to
  # replace the pods of a failed machine.
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: trilith-archive}
  template:
    metadata:
      # With the label of the nodes, the services and the disruption budget would select this pod.
      labels: {app.kubernetes.io/name: trilith-archive}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: trilith-archive}
      containers:
        - name: archive
          image: trilith
          command: [trilith, archive, follow]
          # trilith(1) describes the settings. They must agree with those of the CronJob.
          env:
            - name: BACKUP_CONTINUOUS
              value: "yes"
            - name: BACKUP_DESTINATION
              value: REMOTE:PATH
            # With public keys of age, the files are encrypted.
            - name: BACKUP_RECIPIENTS
              value: ""
            - name: BACKUP_INTERVAL
              value: 1h
            - name: BACKUP_TOKEN_FILE
              value: /etc/trilith/token
            - name: TRILITH_CA
              value: /etc/trilith/ca.pem
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: TRILITH_ENDPOINTS
              value: trilith.$(NAMESPACE).svc:8080
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: credentials, mountPath: /etc/trilith, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: credentials
          secret: {secretName: trilith-backup, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
