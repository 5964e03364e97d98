# NetworkPolicy holds from a pod's first moment, on a worker too, and follows labels. The policy is the guide's.
create <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web}
spec:
  podSelector: {matchLabels: {app: web}}
  policyTypes: [Ingress, Egress]
  ingress:
  - from: [{podSelector: {matchLabels: {app: client}}}]
    ports: [{port: http}]
  egress:
  - to:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
      podSelector: {matchLabels: {k8s-app: kube-dns}}
    ports: [{protocol: UDP, port: 53}, {protocol: TCP, port: 53}]
END
call_api='nc -w 2 10.96.0.1 443 -e echo >/dev/null 2>&1 && echo open || echo closed'
{
    pod web "$B" "command: [sh, -c, '$call_api; exec serve'], ports: [{name: http, containerPort: 80}],
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}"
    pod client "$A"
    service web web
} | create
ready web client
is closed kubectl logs web
eventually is open inside client "$call_api"
eventually has 10.96.0.1$ inside web 'nslookup -type=a kubernetes.default.svc.cluster.local'
eventually has '^web ' inside client 'wget -qO- web/cgi-bin/who'
kubectl label --overwrite pod/client app=other >/dev/null
eventually refuses 'timed out' inside client 'nc -w 2 web 80 -e echo'
is enforced field "node/$B" '.metadata.annotations.rmachine\.io/network-policy'
