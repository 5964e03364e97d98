# Loads each rule set in a container that has only NET_ADMIN beyond the default.
docker import tools.tar tools
# kube-proxy makes the counters of these matches by netlink, for which there is no program here.
sed -i 's/ -m nfacct --nfacct-name  *[a-z_]*//' kube-proxy.rules kube-proxy.rules6
docker run --rm --network none --cap-add NET_ADMIN -v "$PWD:/rules" -w /rules tools sh -exc '
  cat kube-proxy.nft wg-quick.nft | nft -f -
  for backend in nft legacy; do
    cat kube-proxy.rules wg-quick.rules others.rules | xtables-$backend-multi iptables-restore --noflush
    cat kube-proxy.rules6 wg-quick.rules6 others.rules | xtables-$backend-multi ip6tables-restore --noflush
  done
  ip link add bond0 type bond; ip link add link bond0 name vlan5 type vlan id 5; ip link add wg0 type wireguard'
modprobe -a loop tcp_bbr zram esp4 xfrm_user xt_nfacct
: </dev/mapper/control
grep -q '^dm_mod ' /proc/modules
