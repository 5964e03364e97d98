# Secrets are encrypted in kv, and clients without rights are refused.
kubectl create secret generic login --from-literal=password=hunter2 >/dev/null
stored() { on "$A" "set -a; . /etc/environment; kvctl get /registry/secrets/$STEP/login | grep -aoE 'k8s:enc:|hunter2'"; }
is k8s:enc: stored
refuses Forbidden kubectl get secret login --as "system:serviceaccount:$STEP:default"
refuses Forbidden kubectl get secret login --as "system:node:$B" --as-group system:nodes
has '^40[13]$' on "$B" "curl -sk -m 20 -o /dev/null -w '%{http_code}' https://$(address "$A"):6443/api/v1/secrets"
is 401 on "$A" "curl -sk -m 20 -o /dev/null -w '%{http_code}' https://$(address "$B"):10250/pods"
