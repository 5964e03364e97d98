# A client outside the cluster reaches node ports and load balancers, and pods reach it with their node's address.
{
    pod web "$B"
    service any web 'type: LoadBalancer' 'port: 8092, nodePort: 30082'
    service local web 'type: LoadBalancer, externalTrafficPolicy: Local' 'port: 8093, nodePort: 30083'
} | create
ready web
a=$(address "$A") b=$(address "$B")
get() { curl -fsS -m 5 "http://$1/cgi-bin/who"; }
for port in 8092 30082; do eventually has '^web ' get "$a:$port"; done
for port in 8093 30083; do eventually is "web $WORKSTATION none" get "$b:$port"; done
eventually is "$b" field service/local '.status.loadBalancer.ingress[*].ip'

mkdir cgi-bin
cp "$STEPS/image/who" cgi-bin
busybox httpd -f -p "$WORKSTATION:8000" &
eventually has " $b none" inside web "timeout 5 wget -qO- $WORKSTATION:8000/cgi-bin/who"
