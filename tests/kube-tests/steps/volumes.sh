# A StatefulSet gets volumes of the default class, keeps them across its pods, and they go with their claims.
create <<END
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      securityContext: {runAsUser: 999}
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: tools:1
        command: [sh, -ec, 'hostname >> /data/starts; exec sleep 9999']
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
END
rolled_out statefulset/db
kubectl delete pod db-0 >/dev/null
eventually is $'db-0\ndb-0' inside db-0 'cat /data/starts'
is db-1 inside db-1 'cat /data/starts'

node=$(field pod/db-1 .spec.nodeName)
volume=persistentvolume/$(field persistentvolumeclaim/data-db-1 .spec.volumeName)
directory=$(field "$volume" '.spec.local.path}{.spec.hostPath.path')
is db-1 on "$node" "cat $directory/starts"
kubectl scale statefulset/db --replicas=1 >/dev/null
kubectl delete persistentvolumeclaim/data-db-1 --timeout="${PATIENCE}s" >/dev/null
eventually refuses NotFound kubectl get "$volume"
is '' on "$node" "test ! -e $directory"
