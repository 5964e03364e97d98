# What containers need of a machine's cgroup v2 and kernel. Runs there as root; the image `app` has busybox as its `sh`.
set -ex

docker run -d --name nested --network none --privileged app sh -ec '
  cd /sys/fs/cgroup
  mkdir init
  echo 1 >init/cgroup.procs
  echo +memory +pids >cgroup.subtree_control
  echo ready
  exec sleep 600'
for attempt in $(seq 100); do
  if [ "$(docker logs nested)" = ready ]; then break; fi
  sleep 0.2
done
test "$(docker exec nested sh -c 'cat /proc/self/cgroup')" = 0::/init

# A mount namespace that is pinned to a file, as snapd's are, does not hinder a bind of its directory.
process=/proc/$(docker inspect -f '{{.State.Pid}}' nested)
ln -s "$process/root/bin/sh" /run/busybox
mkdir /run/pinned
mount -t tmpfs pinned /run/pinned
/run/busybox mount --make-private /run/pinned
touch /run/pinned/namespace
/run/busybox mount --bind "$process/ns/mnt" /run/pinned/namespace
docker run --rm --network none --cgroupns host -v /run/pinned:/pinned app sh -exc '
  grep -x 1 "/sys/fs/cgroup$(cut -d : -f 3 /proc/self/cgroup)/cgroup.procs"
  mknod /dev/tun c 10 200
  : </dev/tun'
/run/busybox umount -l /run/pinned
docker rm -f nested
