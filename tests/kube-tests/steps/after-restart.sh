# All machines were restarted: pods, Services, names and volumes are back.
client() { kubectl exec -n before-loss client -- sh -ec "$1"; }
eventually is kept client 'cat /data/file'
for node in ${NODES#* }; do
    eventually has "^web-$node " client 'for i in $(seq 10); do timeout 10 wget -qO- web/cgi-bin/who; done'
done
pod new "$A" | create
ready new
eventually has '^web-' inside new 'timeout 10 wget -qO- web.before-loss/cgi-bin/who'
