# With 1,000 pods and 200 policies: the milliseconds from the start of `kubectl` until its change lets a connection in.
#
# One pod runs. The others are never scheduled and only have an address, 110 of them in this node's range. Every policy
# selects all pods of the node, and has sets of its own with 5 and with 995 pods.
{ pod web "$A"; service web web 'type: NodePort' 'port: 80, nodePort: 30080'; } | create
ready web
pods() {
    for i in $(seq 0 998); do
        pod "app$((i % 200))-$i" '""' 'ports: [{name: http, containerPort: 80}]' 'schedulerName: none'
        echo "status: {podIP: 10.244.$((i / 110)).$((i % 110 + 100))}"
    done
}
# policy NAME SPEC
policy() { printf -- '---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {%s}}\n' "$1" "$2"; }
pods | create
pods | kubectl replace --validate=false --subresource=status -f - >/dev/null
{
    for i in $(seq 199); do
        policy "p$i" "podSelector: {},
            ingress: [{from: [{podSelector: {matchLabels: {app: app$i}}}], ports: [{port: http}, {port: $i}]}],
            egress: [{to: [{podSelector: {matchExpressions: [{key: app, operator: NotIn, values: [app$i]}]}}]}]"
    done
    policy door "podSelector: {matchLabels: {app: web}}, ingress: [{from: [{ipBlock: {cidr: $WORKSTATION/32}}]}]"
} | create
eventually is 111 on "$A" "nft list map ip kube-policy servers | grep -o goto | wc -l"

url=http://$(address "$A"):30080/cgi-bin/who
select_app() { kubectl patch networkpolicy door -p "{\"spec\": {\"podSelector\": {\"matchLabels\": {\"app\": \"$1\"}}}}"; }
label_app() { kubectl label --overwrite pod/web "app=$1"; }
# The Service keeps its endpoint while the label changes.
kubectl label pod/web role=server >/dev/null
kubectl patch service web -p '{"spec": {"selector": {"app": null, "role": "server"}}}' >/dev/null
eventually has '^web ' curl -fsS -m 2 "$url"
for change in select_app label_app; do
    times=()
    for _ in 1 2 3 4 5; do
        $change other >/dev/null
        eventually refuses '\(28\)' curl -fsS --connect-timeout 1 "$url"
        began=${EPOCHREALTIME/./}
        $change web >/dev/null
        until curl -fs --connect-timeout 0.03 "$url" >/dev/null; do :; done
        times+=($(((${EPOCHREALTIME/./} - began) / 1000)))
    done
    echo "$change ${times[*]}"
done
