# An image that was just built runs as it is on every node, and Docker's containers live beside pods.
build() { printf 'FROM tools:1\nENV VERSION=%s\n' "$1" >Dockerfile && docker-on "$A" build -q -t app . >/dev/null; }
build built
kubectl create deployment app --image=app >/dev/null
rolled_out deployment/app
is built kubectl exec deployment/app -- sh -c 'echo $VERSION'

node=$(kubectl get pods -o 'jsonpath={.items[0].spec.nodeName}')
docker-on "$node" run -d --name plain -p 8094:80 tools:1 >/dev/null
is plain docker-on "$node" ps -a --format '{{.Names}}'
for from in $NODES; do eventually has ' none$' on "$from" "curl -fsS -m 20 http://$(address "$node"):8094/cgi-bin/who"; done
# A LoadBalancer does not show a node at which the container answers.
service rival app 'type: LoadBalancer' 'port: 8094' | create
shown() { field service/rival ".status.loadBalancer.ingress[?(@.ip==\"$(address "$node")\")].ip"; }
eventually has "8094/TCP of the node $node is in use" kubectl events --for service/rival
eventually is '' shown
docker-on "$node" rm -f plain >/dev/null
docker-on "$node" container prune -f >/dev/null
refuses 'conflict|in use|being used' docker-on "$node" rmi app
is built kubectl exec deployment/app -- sh -c 'echo $VERSION'

for version in first second; do
    build $version
    pod $version "$B" | sed 's/"tools:1"/app/' | create
    ready $version
    is $version inside $version 'echo $VERSION'
done
eventually is "$(address "$node")" shown
