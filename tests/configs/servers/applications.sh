# Runs as root on the machine of applications.bu.
trap '[ $? = 0 ] || journalctl -n 80 -u stand-ins -u site -u shop -u docker' EXIT
soon() { for _ in $(seq 150); do "$@" && return; sleep 1; done; return 1; }
answers() { test "$(curl -sf -m 5 "$1")" = 'from the app'; }
deployed() { systemctl show -p SubState shop | grep -q exited; }

: swarm-stack.bu
soon deployed
answers http://10.0.2.15:8080/
test "$(docker stack services --format '{{.Name}} {{.Replicas}}' shop | xargs)" = 'shop_db 1/1 shop_web 2/2'
docker node ls -q | xargs -I ID curl -sf --unix-socket /run/docker.sock http://docker/nodes/ID | grep -o '"Type":"Log","Name":"journald"'

: journald
db=$(docker ps -f name=shop_db --format '{{.Names}}')
test "$(journalctl -o cat "CONTAINER_NAME=$db" | sort | xargs)" = 'password of 32 bytes ready'
test "$(journalctl -o cat -t shop -p err)" = ready
journalctl -o json COM_DOCKER_SWARM_SERVICE_NAME=shop_db | grep '"IMAGE_NAME":"postgres:17"'
test -z "$(journalctl -q CONTAINER_NAME=another)"
docker logs "$db" | grep -x 'password of 32 bytes'
docker service logs shop_db | grep '^shop_db\.1\..* | password of 32 bytes$'

: syslog, to the journal by default
docker run --rm --network none --log-driver syslog --log-opt tag=counter postgres:17 seq 500 >/dev/null
counted() { test "$(journalctl -o cat -t counter)" = "$(seq 500)"; }
soon counted

: compose-behind-proxy.bu
soon answers http://10.0.2.15/
test -z "$(docker port site-app-1)"
systemctl stop site
test -z "$(docker ps -q -f name=site-)"
rm /usr/local/lib/docker/cli-plugins/docker-compose
docker compose version 2>&1 | grep github.com/docker/compose/releases
