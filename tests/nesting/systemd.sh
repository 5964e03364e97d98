# systemd as a container's first process, with and without privileges.
docker build -q -t systemd --target systemd .
for flags in --privileged '--security-opt writable-cgroups=true --tmpfs /run --tmpfs /run/lock --tmpfs /tmp'; do
  docker run -dt --name systemd $flags systemd
  await_health systemd
  docker exec systemd sh -exc '
    grep -x 0::/init.scope /proc/self/cgroup
    systemd-run --unit limited -p Type=exec -p MemoryMax=32M sleep 600
    grep -x 33554432 /sys/fs/cgroup/system.slice/limited.service/memory.max'
  docker top systemd | grep 'sleep 600'
  docker stop -t 100 systemd
  # It has shut down by itself.
  test "$(docker wait systemd)" != 137
  docker rm systemd
done
