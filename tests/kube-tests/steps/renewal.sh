# Everything works after the first certificates have expired. The rig gives them a short life, which this step ends: each
# renewal restarts kubelet.
end() { date +%s -d "$(openssl s_client -connect "$1" </dev/null 2>/dev/null | openssl x509 -noout -enddate | cut -d= -f2)"; }
# outlasts SERVER SECOND
outlasts() { [ "$(end "$1")" -gt "$2" ]; }
servers=$(for node in $NODES; do echo "$(address "$node"):"{6443,10250}; done)
last=$(for server in $servers; do end "$server"; done | sort -n | tail -n 1)
[ $((last - $(date +%s))) -lt 300 ]
sleep $((last > $(date +%s) ? last - $(date +%s) + 1 : 0))
for server in $servers; do eventually is '' outlasts "$server" "$last"; done
eventually has created kubectl create deployment late --image=tools:1
eventually has ^late- kubectl exec deployment/late -- hostname
eventually has exposed kubectl expose deployment/late --port=80
eventually has ^late- kubectl exec deployment/late -- wget -qO- late/cgi-bin/who

on "$A" 'sed -i -E "s/\"certificateSeconds\":[0-9]+/\"certificateSeconds\":null/" installation && kubed install <installation'
for server in $servers; do eventually is '' outlasts "$server" $((last + 86400)); done
for node in $NODES; do eventually has '"ready":true' on "$node" 'kubed status'; done
