# All machines were restarted: pods, Services, names and volumes are back.
client() { kubectl exec -n before-loss client -- sh -ec "$1"; }
eventually is kept client 'cat /data/file'
for node in $NODES; do
    [ "$node" != "${LOST:-$A}" ] || continue
    eventually has "^web-$node " client 'for i in $(seq 10); do timeout 10 wget -qO- web/cgi-bin/who; done'
done
pod new "${LOST:-$A}" | create
ready new
eventually has '^web-' inside new 'timeout 10 wget -qO- web.before-loss/cgi-bin/who'
