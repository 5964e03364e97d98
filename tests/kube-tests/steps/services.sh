# Pods and Services across nodes, and the address that the server sees.
{
    pod web-a "$A"
    pod web-b "$B" 'ports: [{containerPort: 80, hostPort: 8090}]'
    pod lone "$B"
    pod client "$A"
    service web web
    service sticky web 'sessionAffinity: ClientIP'
    service empty nothing
    service lone lone 'type: NodePort' 'port: 80, nodePort: 30080'
    service local lone 'type: NodePort, externalTrafficPolicy: Local' 'port: 80, nodePort: 30081'
    service near web 'internalTrafficPolicy: Local'
} | create
ready web-a web-b lone client
a=$(address "$A") b=$(address "$B") client=$(field pod/client .status.podIP)
ip() { field "service/$1" .spec.clusterIP; }
from_pod() { inside "$1" "timeout $((PATIENCE / 10)) wget -qO- $2/cgi-bin/who"; }
from_node() { on "$1" "curl -fsS -m $((PATIENCE / 10)) http://$2/cgi-bin/who"; }
servers() { inside client "for i in \$(seq 24); do wget -qO- $(ip "$1")/cgi-bin/who; done | cut -d' ' -f1 | sort -u | xargs"; }

eventually is "lone $client none" from_pod client "$(field pod/lone .status.podIP)"
eventually is "lone $client none" from_pod client "$(ip lone)"
eventually is 'web-a web-b' servers web
eventually has '^web-[ab]$' servers sticky
eventually is web-a servers near
has '^lone ' from_pod lone "$(ip lone)"
refuses 'refused' from_pod client "$(ip empty)"
has '^lone ' from_node "$A" "$(ip lone)"
has '^lone ' from_node "$B" "$a:30080"
eventually is "lone $a none" from_node "$A" "$b:30081"
refuses 'curl' from_node "$B" "$a:30081"
is "web-b $a none" from_node "$A" "$b:8090"
# The API server's own Service answers in TLS.
has 'HTTP request to an HTTPS server' inside client '(printf "GET / HTTP/1.0\r\n\r\n"; sleep 3) | nc $KUBERNETES_SERVICE_HOST 443'
