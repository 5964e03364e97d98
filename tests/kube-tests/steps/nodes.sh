# Every machine becomes a node without pulling an image, and gets the image of the other steps.
for node in $NODES; do
    eventually is True field "node/$node" '.status.conditions[?(@.type=="Ready")].status'
    is busybox:latest docker-on "$node" images --format '{{.Repository}}:{{.Tag}}'
    docker-on "$node" build -q -t tools:1 "$STEPS/image" >/dev/null
done
eventually is '' kubectl get nodes -o 'jsonpath={.items[*].spec.taints}'
