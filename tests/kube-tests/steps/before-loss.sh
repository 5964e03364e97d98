# A Service with a pod on every node, and a volume, for `after-loss` and `after-restart` to find.
{
    for node in $NODES; do pod "web-$node" "$node"; done
    service web web
    echo "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}"
    pod client '""' 'volumeMounts: [{name: data, mountPath: /data}]' \
        "nodeSelector: {kubernetes.io/hostname: $B}, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]"
} | create
ready client $(printf 'web-%s ' $NODES)
inside client 'echo kept > /data/file; sync'
