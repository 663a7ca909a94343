# The volume of the first node of kubernetes.yml. The StatefulSet normally creates it, but after a
# total loss it must be filled before any node starts: see docs/operations/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-trilith-0
  labels: {app.kubernetes.io/name: trilith}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
