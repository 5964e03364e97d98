# A promoted worker gains the control plane, an upgrade restarts one API server at a time and kubelets last, and a demoted
# manager loses the secrets. The next version is the same programs under another name.
status() { on "$1" 'kubed status'; }
labelled() { kubectl get nodes -l node-role.kubernetes.io/control-plane -o 'jsonpath={.items[*].metadata.name}'; }
eventually has promoted docker-on "$A" node promote "$B"
eventually has '"ready":true.*"manager":true' status "$B"
eventually is "$A $B" labelled

old=$(status "$A" | sed -E 's/.*"version":"([^"]*)".*/\1/')
minor=$(cut -d. -f2 <<<"$old")
new=v1.$((minor + 1)).0
install() { on "$A" "cd /var/lib/kubernetes/programs && cp -a $old $1 && sed s/$old/$1/ \$OLDPWD/installation | kubed install"; }
refuses 'cannot go back' install "v1.$((minor - 1)).0"
install "$new"
deadline=$((SECONDS + PATIENCE * 2))
until [ "$( (status "$A" && status "$B") | grep -c "\"ready\":true.*\"kubelet\":\"$new\"")" = 2 ]; do
    [ $SECONDS -lt $deadline ]
    on "$B" 'for _ in 1 2 3; do curl -ksf https://127.0.0.1:6444/version >/dev/null && exit; sleep 2; done; false'
    sleep 2
done
# started NODE UNIT: the second of its last start.
started() { on "$1" "stat -c %Y /run/kubed/$2.started"; }
first=$(started "$A" kube-apiserver) second=$(started "$B" kube-apiserver)
is '' test $((first > second ? first - second : second - first)) -ge 2
for node in "$A" "$B"; do is '' test "$(started "$node" kubelet)" -gt $((first > second ? first : second)); done
refuses 'No such file' on "$B" "ls /var/lib/kubernetes/programs/$old"

eventually has demoted docker-on "$A" node demote "$B"
eventually has '"ready":true.*"manager":false' status "$B"
is '' on "$B" 'find /var/lib/kubernetes/private -name "*.key" -o -name "secrets*" -o -name "admin*" -o -name "encryption*"'
refuses 'inactive|unknown' on "$B" 'systemctl is-active kube-apiserver'
eventually is "$A" labelled
