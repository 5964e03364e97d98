# The example without the routing mesh and virtual IPs, for which dockerd needs a kernel with IPVS.
# Traefik follows the tasks' own addresses instead.
x-direct: &direct
  endpoint_mode: dnsrr
  labels: { traefik.swarm.lbswarm: "false" }

services:
  traefik:
    environment:
      # Both engines stop a task two seconds after they announce it. Traefik must be quicker, or chance decides.
      TRAEFIK_PROVIDERS_SWARM_REFRESHSECONDS: "1"
      TRAEFIK_PROVIDERS_PROVIDERSTHROTTLEDURATION: 100ms
      TRAEFIK_PING_MANUALROUTING: "false"
    ports: [{ mode: host, published: 443, target: 443 }]
    deploy: *direct
  api: { deploy: *direct }
  site: { deploy: *direct }
  redis: { deploy: *direct }
  prometheus: { deploy: *direct }
