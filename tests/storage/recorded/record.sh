#!/bin/bash
# Records the rules of kube-proxy and wg-quick beside this file. It needs root, and on PATH: etcd, kube-apiserver,
# kube-proxy, kubectl, wg, wg-quick, wireguard-go, nft, iptables and openssl.
set -eu
[ $$ = 1 ] || exec unshare --net --pid --fork --kill-child --mount-proc bash "$0"
out=$(dirname "$(realpath "$0")")
# Only the IPv4 settings of this network namespace stay writable.
mount --bind /proc/sys/net/ipv4 /proc/sys/net/ipv4
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /run
cd /run
ip link set lo up
ip link add eth0 up type veth peer name peer
ip link set peer up
ip address add 192.0.2.2/24 dev eth0
ip address add 2001:db8::2/64 dev eth0 nodad

retry() { for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done; tail ./*.log; "$@"; }
has_rule() { "$@" | grep -q "$last"; }
save() { "$1-save" | grep -v '^#' | sed 's/\[[0-9]*:[0-9]*\]$/[0:0]/'; }

openssl genrsa -out account.key 2048
echo 'token,admin,admin,system:masters' >tokens
etcd >etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --token-auth-file tokens \
  --bind-address 127.0.0.1 --advertise-address 192.0.2.2 --service-cluster-ip-range 10.96.0.0/16,fd00:96::/112 \
  --service-account-issuer test --service-account-key-file account.key \
  --service-account-signing-key-file account.key >api.log 2>&1 &
export KUBECONFIG=/run/kubeconfig KUBECACHEDIR=/run/cache
kubectl config set-cluster c --server https://127.0.0.1:6443 --certificate-authority /run/certs/apiserver.crt
kubectl config set-credentials u --token token
kubectl config set-context c --cluster c --user u
kubectl config use-context c
retry kubectl get service kubernetes

service() {
  echo "{apiVersion: v1, kind: Service, metadata: {name: $1}, status: {loadBalancer: {ingress: [{ip: 192.0.2.$2}]}},"
  echo " spec: {clusterIPs: [10.96.0.$2, 'fd00:96::$2'], clusterIP: 10.96.0.$2, ipFamilyPolicy: RequireDualStack, $3}}"
  echo ---
}
endpoints() {
  for family in 'IPv4 10.244.0.' 'IPv6 fd00:244::'; do
    read -r type prefix <<<"$family"
    echo "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: $type, ports: [{name: '', port: 8080, protocol: $2}],"
    echo " metadata: {name: $1-${type,,}, labels: {kubernetes.io/service-name: $1}},"
    echo " endpoints: [{addresses: ['${prefix}5'], nodeName: node}, {addresses: ['${prefix}6'], nodeName: other}]}"
    echo ---
  done
}
{
  echo '{apiVersion: v1, kind: Node, metadata: {name: node},'
  echo ' status: {addresses: [{type: InternalIP, address: 192.0.2.2}, {type: InternalIP, address: "2001:db8::2"}]}}'
  echo ---
  service dns 10 'ports: [{port: 53, protocol: UDP}]'
  endpoints dns UDP
  service empty 11 'type: NodePort, ports: [{port: 80, nodePort: 30011}]'
  service sticky 12 'type: NodePort, sessionAffinity: ClientIP, ports: [{port: 80, nodePort: 30012}]'
  endpoints sticky TCP
  service web 13 'type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 30014,
    loadBalancerSourceRanges: [198.51.100.0/24], ports: [{port: 80, nodePort: 30013}]'
  endpoints web TCP
} | kubectl create -f -
kubectl patch service web --subresource status -p '{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.13"}]}}}'

proxy() {
  kube-proxy --kubeconfig $KUBECONFIG --proxy-mode "$1" --hostname-override node --oom-score-adj 0 \
    --cluster-cidr 10.244.0.0/16,fd00:244::/64 --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 \
    --conntrack-tcp-timeout-close-wait 0 >proxy.log 2>&1 &
  last=fd00:244::6 retry has_rule "${@:2}"
  last=10.244.0.6 retry has_rule sh -c 'iptables-save; nft list ruleset'
  kill $!
  wait $! || true
}
proxy iptables ip6tables-save
save iptables >"$out/kube-proxy.rules"
save ip6tables >"$out/kube-proxy.rules6"
nft flush ruleset
proxy nftables nft list ruleset
{ nft list table ip kube-proxy; nft list table ip6 kube-proxy; } >"$out/kube-proxy.nft"
nft flush ruleset

# A peer without an endpoint: nothing is sent.
printf '[Interface]\nPrivateKey=%s\nAddress=10.13.13.2/24,fd00:13::2/64\n[Peer]\nPublicKey=%s\nAllowedIPs=0.0.0.0/0,::/0\n' \
  "$(wg genkey)" "$(wg genkey | wg pubkey)" >wg0.conf
wg-quick up ./wg0.conf
nft list ruleset >"$out/wg-quick.nft"
wg-quick down ./wg0.conf
# It uses iptables where there is no nft, as in most images.
(
  type() { [ "$2" != nft ] && builtin type "$@"; }
  export -f type
  wg-quick up ./wg0.conf
)
save iptables >"$out/wg-quick.rules"
save ip6tables >"$out/wg-quick.rules6"
