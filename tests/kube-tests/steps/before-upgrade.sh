# A pod with a claim, a Secret and a Service, which `kube-lab record` saves for `after-upgrade` to find.
kubectl create secret generic login --from-literal=PASSWORD=größe >/dev/null
{
    service web web
    echo "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}"
    pod web '""' 'command: [sh, -c, "echo started >>/data/starts; wc -l /data/starts; exec serve"],
        envFrom: [{secretRef: {name: login}}], volumeMounts: [{name: data, mountPath: /data}]' \
        'volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]'
} | create
ready web
eventually is '1 /data/starts' kubectl logs web
inside web 'echo kept >/data/file; chown 7:8 /data/file; chmod 640 /data/file'
identities "$STEP" >~/objects
