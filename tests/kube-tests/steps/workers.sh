# A worker's certificate opens none of Kubernetes' keys in kv, and its disk holds no key of a CA.
worker=${NODES##* }
for request in 'get --prefix /registry/' "get --from-key ''" 'put /registry/pods/default/x x' 'del --prefix /registry/' \
    'put compact_rev_key 1'; do
    refuses 'permission denied' on "$worker" "set -a; . /etc/environment; kvctl $request"
done
keys='find /etc/ /var/lib/ -name "*ca*key*" -o -name "*service-account*" -o -name "*encryption*"'
has 'kube.*encryption' on "$A" "$keys"
is '' on "$worker" "$keys"
