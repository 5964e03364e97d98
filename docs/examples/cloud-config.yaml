#cloud-config
# An administrator, a sysctl setting, a command for the first boot, and a unit in CoreOS's style.
hostname: web-1
users:
  - name: ops
    groups: docker
    sudo: ALL=(ALL) NOPASSWD:ALL
    ssh_authorized_keys:
      - ssh-ed25519 AAAA…replace-this ops
write_files:
  - path: /etc/sysctl.d/90-web.conf
    permissions: "0644"
    content: |
      net.core.somaxconn = 8192
runcmd:
  - [docker, volume, create, uploads]
coreos:
  units:
    - name: announce.service
      command: start
      content: |
        [Service]
        Type=oneshot
        RemainAfterExit=yes
        ExecStart=/usr/bin/logger "%H serves on $private_ipv4"
