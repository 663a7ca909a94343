# Scheduled backups of the cluster of kubernetes.yml or kubernetes-zones.yml. They need the Secret
# `trilith-backup`, an image and a destination: see docs/operations/kubernetes.md.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: trilith-backup
  labels: {app.kubernetes.io/name: trilith-backup}
spec:
  # A job ends at once unless a backup is due, so this is the delay before a failed one is retried.
  schedule: "*/10 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata:
          # With the label of the nodes, the services and the disruption budget would select this pod.
          labels: {app.kubernetes.io/name: trilith-backup}
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 999
            runAsGroup: 999
            fsGroup: 999
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: trilith
              command: [trilith, archive, run]
              # trilith(1) describes the settings.
              env:
                - name: BACKUP_DESTINATION
                  value: REMOTE:PATH
                # With public keys of age, the backups are encrypted.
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
