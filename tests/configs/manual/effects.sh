# Runs as root on the machine of all.bu.
soon() { for _ in $(seq 120); do "$@" && return; sleep 0.5; done; return 1; }

# There is no registry here, so busybox and Debian's wg-quick stand in for the examples' images.
docker import tools.tar tools
stand_in() { printf 'FROM tools\nCMD %s\n' "$2" | docker build -q -t "$1" -; }
stand_in traefik/whoami 'echo from the app >/run/index.html; exec httpd -f -h /run'
stand_in caddy:2 'exec nc -ll -p 80 -e nc $(sed -n "s/.*reverse_proxy \(.*\):/\1 /p" /etc/caddy/Caddyfile)'
stand_in linuxserver/wireguard 'wg-quick up /config/wg_confs/wg0.conf && exec sleep 999'

: cloud-config.yaml
test "$(hostname) $(cat /proc/sys/net/core/somaxconn)" = 'web-1 8192'
soon docker volume inspect uploads
journalctl | grep 'web-1 serves on 10.0.2.15'

: data-disk.bu
grep '^/dev/vdb1 /var/lib/docker ext4 rw,noatime' /proc/mounts
test "$(docker info -f '{{.DockerRootDir}}')" = /var/lib/docker

: nfs-client.bu
soon grep -x /var/mnt/media/film /var/lib/media/index
systemctl is-active remote-fs.target
grep '^nas.example:/media /var/mnt/media nfs4 rw,noatime' /proc/mounts

: nightly-backup.bu
systemctl list-timers backup.timer | grep -E ' 03:(0.|1[0-5]):.. CES?T'
touch -d '20 days ago' /var/backups/volumes-old.tar.gz
systemctl start backup
test ! -e /var/backups/volumes-old.tar.gz
tar -tzf "/var/backups/volumes-$(date +%F).tar.gz" | grep volumes/uploads

: web-proxy.bu
answers() { test "$(curl -sf -m 5 http://10.0.2.15/)" = 'from the app'; }
soon answers

: vpn-container.bu
wg() { docker run --rm -i --network none tools wg "$@"; }
wg genkey >laptop.key
sed -i "s|replace-this|$(wg pubkey <laptop.key)|" /etc/vpn/wg0.conf
systemctl restart vpn
# A laptop reaches the proxy through the tunnel and the gateway's address translation.
docker run --rm --cap-add NET_ADMIN -v "$PWD/laptop.key:/key" tools sh -exc "
  ip link add wg0 type wireguard
  wg set wg0 fwmark 1 private-key /key peer $(wg pubkey </etc/vpn/private.key) endpoint 10.0.2.15:51820 allowed-ips 0.0.0.0/0
  ip address add 10.8.0.2/24 dev wg0; ip link set wg0 up
  ip route add default dev wg0 table 7; /usr/local/bin/ip rule add not fwmark 1 table 7
  for _ in \$(seq 20); do timeout 6 wget -qO- http://10.0.2.15/ && exit; sleep 1; done; exit 1" | grep 'from the app'
