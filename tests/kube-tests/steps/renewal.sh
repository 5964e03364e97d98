# Everything works after the first certificates have expired. The rig gives them a short life.
end() { date +%s -d "$(openssl s_client -connect "$1" </dev/null 2>/dev/null | openssl x509 -noout -enddate | cut -d= -f2)"; }
servers=$(for node in $NODES; do echo "$(address "$node"):"{6443,10250}; done)
last=$(for server in $servers; do end "$server"; done | sort -n | tail -n 1)
[ $((last - $(date +%s))) -lt 300 ]
sleep $((last - $(date +%s) + 1))
for server in $servers; do eventually is '' test "$(end "$server")" -gt "$last"; done
eventually has created kubectl create deployment late --image=tools:1
eventually has ^late- kubectl exec deployment/late -- hostname
kubectl expose deployment/late --port=80 >/dev/null
eventually has ^late- kubectl exec deployment/late -- wget -qO- late/cgi-bin/who
