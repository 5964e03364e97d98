# What bonded-address.bu and firewall.bu do, and the links of disks. Runs as root on the machine.
soon() { for _ in $(seq 100); do "$@" && return; sleep 0.2; done; return 1; }
fails() { if "$@"; then return 1; fi; }
leads() { [ "$(readlink "/dev/disk/$1")" = "../../$2" ]; }
has() { ip -o address show dev "$1" | grep -q " $2/"; }

# A container with a card of its own stands for the other hosts on the switch.
docker import tools.tar tools
docker run -d --name peer --network none --cap-add NET_ADMIN tools sleep 600
ip link set enp0s20 netns "$(docker inspect -f '{{.State.Pid}}' peer)" name lan
docker exec peer sh -ec 'ip link set lan up; ip link add link lan name tagged type vlan id 100; ip link set tagged up
    ip address add 192.0.2.1/24 dev lan; ip address add 198.51.100.1/24 dev tagged'
pings() { docker exec peer ping -c 1 -W 1 "$1"; }
gets() { [ "$(docker exec peer timeout 2 wget -qO- "http://$1/page")" = served ]; }

# The bond and its VLAN
ip address
[ "$(wc -w < /sys/class/net/bond0/bonding/slaves)" = 2 ]
grep active-backup /sys/class/net/bond0/bonding/mode
ip route | grep 'default via 192.0.2.1 dev bond0'
grep 192.0.2.53 /etc/resolv.conf
soon pings 192.0.2.10
ip link set "$(cat /sys/class/net/bond0/bonding/active_slave)" down
soon pings 198.51.100.10

# The firewall
docker run -d -p 80:80 -p 8080:80 tools httpd -f -h /www
docker run -d --network host tools httpd -f -h /www -p 9000
soon gets 192.0.2.10:80
gets 198.51.100.10:8080
fails gets 192.0.2.10:8080
curl -fsS http://127.0.0.1:9000/page
fails gets 192.0.2.10:9000
dmesg | grep 'denied: .*DPT=9000'
sed -i 's/^COMMIT/-A INPUT -i bond0 -p tcp --dport 9000 -j ACCEPT\nCOMMIT/' /var/lib/iptables/rules-save
systemctl restart iptables-restore
gets 192.0.2.10:9000
gets 192.0.2.10:80

# Changed files
sed -i s/198.51.100.10/198.51.100.11/ /etc/systemd/network/30-management.network
sed -i s/100ms/200ms/ /etc/systemd/network/20-bond0.netdev
printf '[Match]\nName=eno7\n' > /etc/systemd/network/40-typo.network
systemctl restart systemd-networkd
soon pings 198.51.100.11
pings 192.0.2.10
fails has bond0.100 198.51.100.10
grep -x 200 /sys/class/net/bond0/bonding/miimon
networkctl reload 2>&1 | grep '40-typo.network matches no link.*enp1s0f1'

# A disk that was plugged in after the boot, and is formatted now
leads by-id/virtio-rmachine-state "$(basename "$(findmnt -n -o SOURCE /var)")"
soon leads by-id/wwn-0x5000c50000000001 sda
leads by-id/scsi-0QEMU_QEMU_HARDDISK_late sda
leads by-path/pci-0000:00:15.0-scsi-0:0:0:0 sda
mkfs.ext4 -L 'my data' /dev/sda
soon leads 'by-label/my\x20data' sda
soon leads "by-uuid/$(blkid -s UUID -o value /dev/sda)" sda
echo 1 > /sys/block/sda/device/delete
soon fails leads 'by-label/my\x20data' sda
part=$(readlink /dev/disk/by-id/virtio-parts-part1)
for link in by-partlabel/first by-label/inside by-partuuid/0fc63daf-0000-4772-8e79-3d69d8477de4; do
    leads $link "${part#../../}"
done

# For the next boot
sed -i 's/^COMMIT/-A INPUT -m geoip -j DROP\nCOMMIT/' /var/lib/iptables/rules-save
fails systemctl reload iptables-restore
fails gets 192.0.2.10:8080
sync
