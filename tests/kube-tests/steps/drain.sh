# Draining a node moves its pods to the others.
create <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: mover}
spec:
  selector: {matchLabels: {app: mover}}
  template:
    metadata: {labels: {app: mover}}
    spec:
      containers: [{name: main, image: "tools:1"}]
END
rolled_out deployment/mover
node() { kubectl get pods -o 'jsonpath={.items[*].spec.nodeName}'; }
drained=$(node)
kubectl drain "$drained" --force --ignore-daemonsets --delete-emptydir-data --grace-period=1 --timeout="${PATIENCE}s" >/dev/null
rolled_out deployment/mover
is '' test "$(node)" != "$drained"
kubectl uncordon "$drained" >/dev/null
