# Everything works after certificates have expired. Their life is short only during this step: each renewal restarts kubelet.
life() { on "$A" "sed -i -E 's/(\"certificateSeconds\":)[^,}]+/\\1$1/' installation && kubed install <installation"; }
end() {
    local text
    text=$(openssl s_client -connect "$1" </dev/null 2>/dev/null | openssl x509 -noout -enddate) && date +%s -d "${text#*=}"
}
# ends SERVER -lt|-gt SECOND
ends() { local second; second=$(end "$1") && test "$second" "$2" "$3"; }
servers=$(for node in $NODES; do echo "$(address "$node"):"{6443,10250}; done)
tomorrow=$(($(date +%s) + 86400))

life 90
for server in $servers; do eventually is '' ends "$server" -lt $tomorrow; done
expired=$(($(date +%s) + 91))
sleep 91
for server in $servers; do eventually is '' ends "$server" -gt $expired; done
eventually has created kubectl create deployment late --image=tools:1
eventually has ^late- kubectl exec deployment/late -- hostname
eventually has exposed kubectl expose deployment/late --port=80
eventually has ^late- kubectl exec deployment/late -- wget -qO- late/cgi-bin/who

life null
for server in $servers; do eventually is '' ends "$server" -gt $tomorrow; done
for node in $NODES; do eventually has '"ready":true' on "$node" 'kubed status'; done
# An API server closes its connections to kubelets when it notices its new certificate, which may fail that one request.
eventually has ^late- kubectl exec deployment/late -- hostname
