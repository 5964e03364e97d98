# The kernel's own server. Without rpc.mountd, the export is written into its caches.
serve() {
  forever=2147483647
  echo "nfsd 127.0.0.1 $forever all" >/proc/net/rpc/auth.unix.ip/channel
  echo "all /srv/export $forever $((0x2402)) 65534 65534 0" >/proc/net/rpc/nfsd.export/channel
  printf '%s\n' "all 1 \\x00000000 $forever /srv/export" >/proc/net/rpc/nfsd.fh/channel
  echo '-3 +4' >/proc/fs/nfsd/versions
  echo 2 >/proc/fs/nfsd/threads
  echo Y >/proc/fs/nfsd/v4_end_grace
}
is_mounted() { grep -q "volumes/$1/_data nfs4" /proc/mounts; }
soon() { for _ in $(seq 100); do "$@" && return; sleep 0.5; done; return 1; }
runs() { test "$(docker inspect -f '{{.State.Status}}' "$1")" = running; }
mkdir -p /srv/export/data /mnt/nfs /var/lib/nfs/v4recovery
modprobe nfsd; mount -t nfsd nfsd /proc/fs/nfsd; serve

mount localhost:/data /mnt/nfs; echo host >/mnt/nfs/file; umount /mnt/nfs
mount -t nfs4 localhost:/absent /mnt/nfs 2>&1 | grep 'does not export this path'

docker volume create -o type=nfs -o o=addr=localhost -o device=:/data shared
docker run -d --name user --network none --restart always -v shared:/shared tools sleep 999
docker exec user sh -c 'echo container >>/shared/file'
test "$(echo $(cat /srv/export/data/file))" = 'host container'

# The engine comes back before the server does.
docker stop -t 0 user
is_mounted shared && exit 1
echo 0 >/proc/fs/nfsd/threads
systemctl restart docker
waits() { docker inspect -f '{{.State.Error}}' user | grep 'waiting for volume shared: cannot reach the server localhost'; }
soon waits
serve
soon runs user
is_mounted shared
docker rm -f user; docker volume rm shared
test -s /srv/export/data/file
