# The names of Services and pods.
{
    pod web "$B" '' 'hostname: first, subdomain: headless'
    pod client "$A"
    service web web
    service headless web 'clusterIP: None'
    echo "---
{apiVersion: v1, kind: Service, metadata: {name: alias}, spec: {type: ExternalName, externalName: web.$STEP.svc.cluster.local}}"
} | create
ready web client
zone=$STEP.svc.cluster.local ip=$(field service/web .spec.clusterIP) pod=$(field pod/web .status.podIP)
lookup() { inside client "nslookup -type=$1 $2"; }
eventually has "^Address: $ip\$" lookup a "web.$zone"
eventually has "^Address: $pod\$" lookup a "headless.$zone"
has "^Address: $pod\$" lookup a "first.headless.$zone"
has " 80 web.$zone" lookup srv "_http._tcp.web.$zone"
has "name = web.$zone" lookup ptr "$(tr . '\n' <<<"$ip" | tac | paste -sd.).in-addr.arpa"
refuses NXDOMAIN lookup a "nothing.$zone"
for name in web "web.$STEP" alias; do eventually has '^first ' inside client "wget -qO- $name/cgi-bin/who"; done
has "^Address: $(command kubectl get -n default service/kubernetes -o 'jsonpath={.spec.clusterIP}')\$" inside web 'nslookup -type=a kubernetes.default.svc.cluster.local'
