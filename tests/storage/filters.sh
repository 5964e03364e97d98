# Loads each rule set in a container that has only NET_ADMIN beyond the default.
docker import tools.tar tools
docker run --rm --network none --cap-add NET_ADMIN -v "$PWD:/rules" -w /rules tools sh -exc '
  nft -f services.nft
  for backend in nft legacy; do
    cat services.rules vpn.rules | xtables-$backend-multi iptables-restore --noflush
    xtables-$backend-multi ip6tables-restore vpn.rules
  done
  ip link add bond0 type bond; ip link add link bond0 name vlan5 type vlan id 5; ip link add wg0 type wireguard'
modprobe -a loop tcp_bbr zram esp4 xfrm_user
: </dev/mapper/control
grep -q '^dm_mod ' /proc/modules
