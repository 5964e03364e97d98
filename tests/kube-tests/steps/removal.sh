# A removed machine loses its Node and gets no certificate, and `kubed remove` leaves neither pods nor keys on it.
pod last "$B" | create
ready last
pod_address=$(field pod/last .status.podIP)
on "$B" 'cat /var/lib/fleet/tls/identity.pem' >removed.pem
eventually has "$B" docker-on "$A" node rm --force "$B"
eventually refuses NotFound kubectl get "node/$B"
ask() { timeout 20 openssl s_client -quiet -connect "$(address "$A"):6445" -cert removed.pem <<<'"secrets"' 2>/dev/null || true; }
has 'was removed from the cluster' ask
on "$B" 'kubed remove'
has '"installed":false' on "$B" 'kubed status'
is '' on "$B" 'find /var/lib/kubelet /var/lib/kubernetes -mindepth 1 -not -path "*/volume*"'
refuses '' on "$B" "curl -sm 2 $pod_address"
is '' on "$B" '! (nft list tables; ip link) | grep -E "kube|pods"'
