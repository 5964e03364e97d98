# The keys that only Compose knows. Tests merge this file with stack.yaml.
services:
  app:
    build: { context: ., args: { A: b } }
    platform: linux/arm64
    pull_policy: build
    container_name: application
    domainname: example.org
    entrypoint: ""
    depends_on: { db: { condition: service_healthy, restart: true }, migrate: { condition: service_completed_successfully } }
    links: ["db:database"]
    expose: [1]
    ports: [{ name: admin, host_ip: 127.0.0.1, published: "5000", target: 5001, app_protocol: http }]
    blkio_config: { weight: 300 }
    cgroup: host
    cgroup_parent: apps
    cpu_period: 1000
    cpu_quota: 2000
    cpu_shares: 512
    cpuset: "0"
    device_cgroup_rules: ["c 1:3 r"]
    devices: ["/dev/fuse:/dev/f:r"]
    dns_opt: [ndots:1]
    group_add: [audio]
    ipc: host
    pid: host
    uts: host
    userns_mode: host
    mem_limit: 64m
    mem_reservation: 32m
    mem_swappiness: 10
    memswap_limit: 96m
    oom_kill_disable: true
    oom_score_adj: 5
    pids_limit: 7
    privileged: true
    security_opt: ["no-new-privileges:true", "seccomp:site.conf", "label:disable"]
    shm_size: 1g
    tmpfs: ["/run:size=1m,exec"]
    volumes:
      - ./site.conf:/etc/site.conf:ro,z
      - ${PWD}/uploads:/uploads
      - bound:/bound
      - /mnt/media:/media:rslave
      - { type: volume, source: data, target: /part, volume: { subpath: part, labels: { a: b } } }
      - { type: tmpfs, target: /t, tmpfs: { mode: 0700 } }
    configs: [inline]
  migrate:
    image: app
    cpus: 0.1
    scale: 2
    network_mode: host
    volumes_from: [db]
networks:
  default: { driver: bridge, enable_ipv6: true, ipam: { config: [{ subnet: 10.8.0.0/24, gateway: 10.8.0.9, ip_range: 10.8.0.0/25 }] } }
volumes:
  bound: { driver_opts: { type: none, o: bind, device: ./bound } }
configs:
  inline: { content: "cost: $$5" }
