# The recovery of one surviving node of kubernetes.yml, after the other volumes were lost.
# Stop all nodes first: see docs/operations/kubernetes.md.
apiVersion: batch/v1
kind: Job
metadata:
  name: trilith-recover
  labels: {app.kubernetes.io/name: trilith-recover}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {app.kubernetes.io/name: trilith-recover}
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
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
          command: [trilith-backup, recover, --yes]
          # For signed backups, add BACKUP_PUBLIC_KEYS.
          env:
            - name: BACKUP_DESTINATION
              value: REMOTE:PATH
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
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-trilith-0}
        - name: credentials
          secret: {secretName: trilith-backup, defaultMode: 0440, optional: true}
