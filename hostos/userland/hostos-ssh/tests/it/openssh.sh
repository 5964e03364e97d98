# Run by main.rs, as root.
keygen() { "$OURS" ssh-keygen "$@"; }
ours() { "$OURS" ssh -F config "$@"; }
refused() { local code=0; "${@:2}" 2>errors || code=$?; [ $code = 255 ] && grep "$1" errors; }
listens() { for _ in $(seq 300); do if ss -Hltn "sport = $1" | grep -q .; then return; fi; sleep 0.1; done; false; }

# Keys
keygen -q -N '' -C 'a b' -f ed25519
keygen -q -N '' -t ecdsa -b 384 -f ecdsa
keygen -q -N '' -t rsa -b 2048 -f rsa
for key in ed25519 ecdsa rsa; do
    ssh-keygen -yf $key | cmp - $key.pub
    keygen -yf $key | cmp - $key.pub
    [ "$(keygen -lf $key)" = "$(ssh-keygen -lf $key.pub)" ]
done
keygen -q -N secret -f locked
ssh-keygen -y -P secret -f locked | cmp - locked.pub
if keygen -N '' -f rsa; then false; fi
keygen -A -f .

# A server, whose accounts exist only in this namespace
cat ./*.pub >authorized
printf 'root:*:0:0::%s:/bin/sh\nsshd:*:99:99::/:/bin/false\n' "$PWD" >passwd
mount --bind passwd /etc/passwd
mount -t tmpfs run /run
mkdir /run/sshd
ip link set lo up
LD_LIBRARY_PATH=$SSHD_LIBRARIES "$SSHD" -De -f /dev/null -p 2222 -h "$PWD/etc/ssh/ssh_host_ed25519_key" -h "$PWD/rsa" \
    -o "AuthorizedKeysFile $PWD/authorized" -o 'StrictModes no' &
listens 2222
printf 'Host server\nHostName 127.0.0.1\nPort 2222\nBatchMode yes\n' >config

# Host keys
refused 'unknown key' ours -i rsa server true
ours -i rsa -o StrictHostKeyChecking=accept-new server true
ssh-keygen -H
ours server -i ecdsa true
keygen -R '[127.0.0.1]:2222'
[ ! -s .ssh/known_hosts ]
echo "* $(cat ed25519.pub)" >.ssh/known_hosts
refused 'has changed' ours -i rsa -o StrictHostKeyChecking=accept-new server true
printf '%s %s\n' '*' "$(cat rsa.pub)" '@revoked *' "$(cat rsa.pub)" >.ssh/known_hosts
refused revoked ours -i rsa server true
echo "* $(cat rsa.pub)" >.ssh/known_hosts

# Logins and commands
refused 'Permission denied' ours server true
ssh-agent sh -c 'ssh-add rsa && "$OURS" ssh -F config server true'
cp ed25519 .ssh/id_ed25519
seq 500000 >input
ours server cat -u <input | cmp - input
ours -C server cat <input | cmp - input
[ "$(ours -n server 'cat; exit 7' <input || echo $?)" = 7 ]
ours -tt server tty | grep /dev/pts/

# A login through both kinds of forwarding
ours -N -L 3000:127.0.0.1:3001 -R 3001:127.0.0.1:2222 server &
listens 3001
ours -p 3000 server true
refused 'forwarding failed' ours -N -R 3001:127.0.0.1:1 server
