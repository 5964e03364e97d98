# Docker in Docker: an inner container with a limit, a published port and an exec session.
docker build -q -t dind --target dind .
docker run -d --name dind --privileged dind
await_health dind
docker exec -i dind docker import - busybox <root.tar
docker exec dind sh -exc '
  grep -x 0::/init /proc/self/cgroup
  docker run -d --name web -h inner -m 32m -p 8080:80 busybox httpd -f -h /etc
  docker exec web grep -x 33554432 /sys/fs/cgroup/memory.max'
docker import root.tar busybox
test "$(docker run --rm --link dind busybox wget -qO- http://dind:8080/hostname)" = inner
docker pause dind
docker unpause dind
docker rm -fv dind
