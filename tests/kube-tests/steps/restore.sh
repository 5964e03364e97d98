# After the only manager's kv is set back without a revision bump, the API shows the backup and nothing later, and
# the worker's kubelet starts again.
started() { on "$B" 'stat -c %y /run/kubed/kubelet.started'; }
restarted() { local now; now=$(started) && [ "$now" != "$first" ]; }
first=$(started)
kubectl create configmap before >/dev/null
on "$A" 'set -a; . /etc/environment; kvctl snapshot save /var/lib/backup.db' >/dev/null
for name in $(seq 20); do echo "--- {apiVersion: v1, kind: ConfigMap, metadata: {name: after-$name}}" | sed 's/ /\n/'; done | create
on "$A" 'systemctl stop kv && rm -rf /var/lib/kv && echo ETCD_INITIAL_SNAPSHOT=/var/lib/backup.db >>/etc/kv.env && systemctl start kv'
cached() { kubectl --request-timeout=5s get --raw "/api/v1/namespaces/$STEP/configmaps?resourceVersion=0" | grep -oE '"name":"(before|after)[^"]*"'; }
eventually is '"name":"before"' cached
eventually is '' restarted
for node in $NODES; do
    eventually has '"ready":true' on "$node" 'kubed status'
    pod "after-$node" "$node" | create
    ready "after-$node"
done
on "$A" 'sed -i /^ETCD_INITIAL_SNAPSHOT=/d /etc/kv.env'
