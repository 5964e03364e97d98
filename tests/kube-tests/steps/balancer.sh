# A Service of the type LoadBalancer gets an address at which it answers.
{ pod web "$B"; service public web 'type: LoadBalancer' 'port: 8091'; } | create
ready web
eventually has '^[0-9.]+$' field service/public '.status.loadBalancer.ingress[0].ip'
eventually has '^web ' on "$A" "curl -fsS -m 20 http://$(field service/public '.status.loadBalancer.ingress[0].ip'):8091/cgi-bin/who"
# Its port is taken for all others.
service second web 'type: LoadBalancer' 'port: 8091' | create
eventually has SyncLoadBalancerFailed kubectl events --for service/second
is '' field service/second .status.loadBalancer.ingress
