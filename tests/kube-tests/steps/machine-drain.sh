# A machine that fleet drains, as a host update does, loses the pods that can move, and takes pods again afterwards.
create <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: mover}
spec:
  selector: {matchLabels: {app: mover}}
  template:
    metadata: {labels: {app: mover}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: main, image: "tools:1"}]
END
rolled_out deployment/mover
node() { kubectl get pods -l app=mover -o 'jsonpath={.items[*].spec.nodeName}'; }
kv() { on "$A" "set -a; . /etc/environment; kvctl $*"; }
drained=$(node)
id=$(on "$drained" 'cat /etc/machine-id')
kv put "/_coreos.com/fleet/setting/$id/drain" 1 >/dev/null
eventually has "$id" kv get --prefix /_rmachine/kubernetes/drained/
is true field "node/$drained" .spec.unschedulable
rolled_out deployment/mover
is '' test "$(node)" != "$drained"
kv del "/_coreos.com/fleet/setting/$id/drain" >/dev/null
eventually is '' kv get --prefix /_rmachine/kubernetes/drained/
is '' field "node/$drained" .spec.unschedulable
