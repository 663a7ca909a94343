# A program whose configuration a sidecar keeps equal to the prefix cfg/web/; Traefik is the example.
# It needs the Secret `web` with a token and ca.pem, and an image: see docs/operations/kubernetes.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  labels: {app.kubernetes.io/name: web}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: web}
  template:
    metadata:
      labels: {app.kubernetes.io/name: web}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        # All containers are in this group, so the program may read the files as any user.
        fsGroup: 999
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: mirror
          image: trilith
          # This makes the container a sidecar, which runs as long as the pod.
          restartPolicy: Always
          # The mirror must own its directory, so that is a folder within the volume.
          command: [trilith, mirror, cfg/web/, /config/web, --follow, --mode, "640", --, touch, /config/ready]
          # The program starts when the first files are complete.
          startupProbe:
            exec: {command: [test, -e, /config/ready]}
            periodSeconds: 1
            failureThreshold: 300
          env:
            - name: TRILITH_TOKEN_FILE
              value: /etc/trilith/token
            - name: TRILITH_CA
              value: /etc/trilith/ca.pem
            - name: TRILITH_ENDPOINTS
              value: https://trilith.trilith.svc:8080
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            # The mirror holds the prefix in memory.
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: credentials, mountPath: /etc/trilith, readOnly: true}
      containers:
        - name: web
          image: traefik:v3
          # A program that watches a folder needs `files`, because `current` is a link that changes.
          args: [--providers.file.directory=/config/web/files, "--entrypoints.web.address=:8000"]
          ports:
            - {name: http, containerPort: 8000}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /config, readOnly: true}
      volumes:
        - name: config
          emptyDir: {}
        - name: credentials
          secret: {secretName: web, defaultMode: 0440}
