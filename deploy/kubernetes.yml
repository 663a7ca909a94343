# A secured Trilith cluster of three nodes. It needs the Secret `trilith` and an image:
# see docs/operations/kubernetes.md.

# This service gives each node its name.
apiVersion: v1
kind: Service
metadata:
  name: trilith-nodes
  labels: {app.kubernetes.io/name: trilith}
spec:
  clusterIP: None
  # No node is ready before it has found a majority by these names.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: trilith}
  ports:
    - {name: client, port: 8080, targetPort: client}
    - {name: peer, port: 18080, targetPort: peer}
---
# This service leads clients to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: trilith
  labels: {app.kubernetes.io/name: trilith}
spec:
  selector: {app.kubernetes.io/name: trilith}
  ports:
    - {name: client, port: 8080, targetPort: client}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trilith
  labels: {app.kubernetes.io/name: trilith}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: trilith}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trilith
  labels: {app.kubernetes.io/name: trilith}
spec:
  serviceName: trilith-nodes
  replicas: 3
  # By default the second pod would wait for the first to be ready, which needs the second.
  podManagementPolicy: Parallel
  # A new pod is ready once it reaches the leader, but DNS may hide its address from the
  # other nodes for 30 seconds more. If the leader stopped then, they might have no quorum.
  minReadySeconds: 35
  selector:
    matchLabels: {app.kubernetes.io/name: trilith}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trilith}
    spec:
      # The links to the services would be variables that begin with TRILITH_, like options.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # A node stops within ten seconds after its preStop hook.
      terminationGracePeriodSeconds: 75
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        runAsGroup: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        # Two nodes on one machine would fail together.
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: trilith}
      # The scheduler prefers different zones. Machines without a zone can be used too.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: trilith}
      containers:
        - name: trilith
          image: trilith
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: DOMAIN
              value: trilith-nodes.$(NAMESPACE).svc
            - name: TRILITH_ADDRESS
              value: $(POD).$(DOMAIN):8080
            - name: TRILITH_VIEW
              value: trilith-0.$(DOMAIN):8080,trilith-1.$(DOMAIN):8080,trilith-2.$(DOMAIN):8080
            # From version 1.35 on, Kubernetes copies this label from the machine to the pod.
            # Without the label the variable is empty, and the node has no zone.
            - name: TRILITH_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # These are the names of the clients' service, for the certificate.
            - name: TRILITH_ALIAS
              value: trilith,trilith.$(NAMESPACE),trilith.$(NAMESPACE).svc,trilith.$(NAMESPACE).svc.cluster.local
            # The node does not listen by its name, which may still lead to the previous pod.
            - name: TRILITH_LISTEN
              value: 0.0.0.0:8080
            - name: TRILITH_PEER_LISTEN
              value: 0.0.0.0:18080
            - name: TRILITH_DATA_DIR
              value: /var/lib/trilith/data
            # The command line reads these two, so `kubectl exec trilith-0 -- trilith status` works.
            - name: TRILITH_SECRET_FILE
              value: /etc/trilith/secret
            - name: TRILITH_ENDPOINTS
              value: $(TRILITH_VIEW)
          ports:
            - {name: client, containerPort: 8080}
            - {name: peer, containerPort: 18080}
          # The probes need neither TLS nor a token. Only readiness depends on a quorum, because a
          # restart does not help a node that has none.
          startupProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 2
            failureThreshold: 90
          livenessProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: client}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # A rollout waits only for readiness, but the previous pod may still be copying the
          # history of changes from this pod. A check may hang if the other pods are gone.
          lifecycle:
            preStop:
              exec:
                command:
                  - timeout
                  - "60"
                  - sh
                  - -c
                  - while timeout 10 trilith -o table members can-stop $TRILITH_ADDRESS | grep 'still copying'; do :; done
          # There is no limit for the CPU, because a throttled leader misses its heartbeats.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trilith}
            # With subPath, a change of the Secret would not reach the node.
            - {name: secret, mountPath: /etc/trilith, readOnly: true}
            # Verbs such as `import` and `restore` need space for a copy of their input.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secret
          secret: {secretName: trilith, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
