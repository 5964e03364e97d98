# A manager's kubed gives a worker its own node's certificates, and nothing of another node or of the managers.
worker=${NODES##* }
manager=$(address "$A") own=$(address "$worker")
on "$worker" 'cat /var/lib/fleet/tls/identity.pem' >worker.pem
csr=$(openssl req -new -key worker.pem -subj /O=system:masters/CN=admin | sed -z 's/\n/\\n/g')
# ask CERTIFICATE REQUEST
ask() { timeout 20 openssl s_client -quiet -connect "$manager:6445" -cert "$1" <<<"$2" 2>/dev/null || true; }
node() { echo '{"certificates":{"node":{"name":"'"$1"'","address":"'"$2"'"},"requests":["'"$csr"'","'"$csr"'","'"$csr"'"]}}'; }
subject() { ask worker.pem "$(node "$worker" "$own")" | cut -d'"' -f4 | sed 's/\\n/\n/g' | openssl x509 -noout -subject -nameopt compat; }
is "subject=/O=system:nodes/CN=system:node:$worker" subject
has 'is not for' ask worker.pem "$(node "$A" "$own")"
has 'is not for' ask worker.pem "$(node "$worker" "$manager")"
has 'is not a manager' ask worker.pem '"secrets"'
has 'only Kubernetes' ask worker.pem '{"programs":{"version":"v1.34.0","arch":"'"$(uname -m)"'","names":["../../private/ca.key"]}}'

on "$A" 'cat /var/lib/fleet/tls/ca.pem /var/lib/fleet/tls/ca-key.pem' >ca.pem
openssl req -x509 -new -key worker.pem -subj /OU=read-only/CN=reader -CA ca.pem -addext basicConstraints=CA:false >reader.pem
openssl pkey -in worker.pem >>reader.pem
has 'only the certificate of a machine' ask reader.pem '"secrets"'
has 'only the certificate of a machine' ask reader.pem "$(node "$worker" "$own")"

is '' on "$A" 'find /var/lib/kubernetes/private -perm /077'
refuses 'is a worker' on "$worker" "kubed install <$HOME/$A.dir/installation"
refuses 'other secrets' on "$A" "sed 's/\"encryptionKey\":\"/&A/' installation | kubed install"
