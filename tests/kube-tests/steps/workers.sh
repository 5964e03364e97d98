# A worker's certificate opens none of Kubernetes' keys in kv, and its disk holds no key of a CA.
worker=${NODES##* }
for request in 'get --prefix /registry/' "get --from-key ''" 'put /registry/pods/default/x x' 'del --prefix /registry/' \
    'put compact_rev_key 1'; do
    refuses 'permission denied' on "$worker" "set -a; . /etc/environment; kvctl $request"
done
# Other steps delete pods and volumes meanwhile.
keys='find /etc/ /var/lib/ \( -path /var/lib/kubelet/pods -o -path /var/lib/kubernetes/volumes \) -prune -o \
    \( -name "*ca*key*" -o -name "*service-account*" -o -name "*encryption*" \) -print'
has 'kube.*encryption' on "$A" "$keys"
is '' on "$worker" "$keys"
