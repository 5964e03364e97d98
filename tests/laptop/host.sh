# The steps of `laptop::host_means_the_workstation_or_docker_says_why_not`; the argument names one. They run in the
# home of an ordinary user, in private mount and network namespaces. Those that begin with `root_` run as root.
set -eEu
trap 'echo "line $LINENO failed: $BASH_COMMAND" >&2' ERR

LAN=192.168.50.5
OTHER=unix:///run/other/docker.sock
SERVE='echo container > /tmp/index.html; exec httpd -f -h /tmp'
# Makes a program end with its step.
TIED='setpriv --pdeathsig=TERM'

steps() {
    echo config time_zone taken_port host_network registry own_certificate binds nested_bind \
        foreign_data root_chown cured_data sockets_and_devices socket_group modules low_ports \
        lan_closed root_neighbour_is_refused lan_open root_neighbour_is_served lan_closed_again \
        root_neighbour_is_refused migrate migrated_acls killed_migrate killed_socket snapshot root_travel taken_at_boot two_machines taken_by_service
}

# has TEXT PART...
has() {
    local part
    for part in "${@:2}"; do
        [[ $1 == *"$part"* ]] || { echo "no '$part' in: $1" >&2; return 1; }
    done
}

# says PART COMMAND...: it succeeds, and prints this. `$said` has all that it printed.
says() {
    said=$("${@:2}" 2>&1) || { echo "'${*:2}' failed: $said" >&2; return 1; }
    has "$said" "$1"
}

# fails PART COMMAND...
fails() {
    if said=$("${@:2}" 2>&1); then echo "'${*:2}' succeeded: $said" >&2; return 1; fi
    has "$said" "$1"
}

# prints TEXT COMMAND...: exactly this, so no warning either.
prints() {
    says '' "${@:2}" || return
    [[ $said == "$1" ]] || { echo "'${*:2}' printed '$said', not '$1'" >&2; return 1; }
}

eventually() {
    local end=$((SECONDS + 60))
    while ((SECONDS < end)); do
        if "$@" 2>/dev/null; then return; fi
        sleep 0.5
    done
    "$@"
}

get() { curl -sS --noproxy '*' -m 9 "$@"; }
is_closed() { fails '(7)' get "$1"; }
run() { docker run --rm "$@"; }
other() { docker -H $OTHER "$@"; }

# start NAME ARGUMENTS...: a container in the background, which replaces that of an earlier attempt.
start() {
    docker rm -f "$1" >/dev/null 2>&1
    docker run -d --stop-signal KILL --name "$@"
}

# A server of the workstation on this port, until the step ends.
native() {
    $TIED busybox httpd -f -p "127.0.0.1:$1" -h /run/site >/dev/null 2>&1 &
    eventually prints native get "127.0.0.1:$1"
}

set_zone() {
    ln -sfn "/usr/share/zoneinfo/$1" /etc/localtime
    echo "$1" > /etc/timezone
}

root_workstation() {
    # Only a new namespace has no address but the loopback's.
    prints '' ip -o address show scope global
    local user
    user=$(stat -c %u:%g .)
    mount -t tmpfs -o mode=755 run /run
    mount -t tmpfs -o mode=755 log /var/log
    mkdir /run/{upper,work,other,site,dbus,udev}
    mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work etc /etc
    rm -rf /etc/{hosts,resolv.conf,pihole,docker}
    echo '127.0.0.1 localhost' > /etc/hosts
    echo 'nameserver 127.0.0.1' > /etc/resolv.conf
    echo "user:x:$user::$PWD:/bin/sh" >> /etc/passwd
    set_zone Europe/Berlin

    ip netns add neighbour
    ip link add lan up type veth peer name lan netns neighbour
    ip address add $LAN/24 dev lan
    ip -n neighbour address add 192.168.50.6/24 dev lan
    ip -n neighbour link set lan up

    echo native > /run/site/index.html
    echo login > /var/log/auth.log
    install -m 640 /dev/null /var/log/secure
    mkdir -p /var/log/app shop/{up,pg}
    chown "$user" /var/log/app shop
    echo 17 > shop/pg/PG_VERSION
    chown -R 999:999 shop/pg
    chmod 700 shop/pg
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=registry \
        -addext subjectAltName=IP:$LAN -addext basicConstraints=critical,CA:TRUE -keyout /run/tls.key -out /run/tls.crt
}

# Two registries, servers on low ports, and the Docker that the user comes from.
root_servers() {
    local common='version: 0.1, log: {level: error}, storage: {inmemory: {}}'
    echo "{$common, http: {addr: '127.0.0.1:5001'}}" > /run/plain.yml
    echo "{$common, http: {addr: '$LAN:5002', tls: {certificate: /run/tls.crt, key: /run/tls.key}}}" > /run/tls.yml
    $TIED docker-registry serve /run/plain.yml &
    $TIED docker-registry serve /run/tls.yml &
    native 81
    $TIED python3 -c 'import signal, socket
server = socket.socket(type=socket.SOCK_DGRAM); server.bind(("127.0.0.1", 83)); signal.pause()' &
    $TIED busybox httpd -f -p 127.0.0.53:82 -h /run/site &
    $TIED unshare -n dockerd -H $OTHER -G "$(stat -c %g .)" --data-root /run/other/root -s vfs --bridge none \
        --iptables=false --cgroup-parent "rmtest-$$" &
    wait
}

create() {
    rmachine create --timeout 600 dev
    rmachine use dev
    docker import root.tar app
}

config() {
    says 'CONTAINER ID' docker $(rmachine config dev) ps
}

# has_zone NAME OFFSET-IN-1970
has_zone() {
    prints "$1 $2" run -v /etc/localtime:/etc/localtime:ro -v /etc/timezone:/etc/timezone:ro app \
        sh -c 'echo $(cat /etc/timezone) $(date -d @0 +%z)'
}

time_zone() { has_zone Europe/Berlin +0100; }

taken_port() {
    native 15433
    fails 'address already in use' run -p 15433:80 app true
    fails 'address already in use' docker $(rmachine config dev) run --rm -p 15433:80 app true
    fails 'address already in use' rmachine ssh dev docker run --rm -p 15433:80 app true
    docker $(rmachine config dev) run -d --name range -p 15433-15434:80 app sleep 99
    says :15434 docker port range
    docker rm -f range
}

host_network() {
    native 8125
    says host.docker.internal start home --network host app sh -c "$SERVE -p 8123"
    eventually prints container get localhost:8123
    is_closed $LAN:8123
    docker exec home httpd -h /tmp -p 127.0.0.1:8124
    eventually prints container get localhost:8124
    prints native docker exec home wget -qO- host.docker.internal:8125
    docker exec home httpd -h /tmp -p 8125
    eventually says 'another program has port 8125' rmachine status dev
    docker rm -f home
    eventually is_closed localhost:8123
}

registry() {
    for image in localhost:5001/a 127.0.0.1:5001/b; do
        docker tag app $image
        docker push $image
        docker rmi $image
        docker pull $image
    done
    says '["a","b"]' get localhost:5001/v2/_catalog
}

own_certificate() {
    docker tag app $LAN:5002/a
    fails /etc/ssl/certs docker push $LAN:5002/a
    rmachine ssh dev sudo tee /etc/ssl/certs/registry.pem < /run/tls.crt
    docker push $LAN:5002/a
}

binds() {
    prints login run -v /var/log/app:/log -v /var/log/auth.log:/auth.log:ro app sh -c 'tee /log/out < /auth.log'
    prints login cat /var/log/app/out
    has "$(run -v /var/log/secure:/secure:ro app true 2>&1)" 'sudo setfacl'
    says "sudo install -d -o $(id -u) /etc/pihole" run -v /etc/pihole:/etc/pihole app true
    says 'rmachine mount /etc:/mnt/host/etc:ro dev' run -v /etc:/backup:ro app true
    says 'copy it to a directory of your own' run -v /etc/ssl:/ssl app true
    rmachine mount /etc:/mnt/host/etc:ro dev
    prints 'nameserver 127.0.0.1' run -v /mnt/host/etc:/backup:ro app cat /backup/resolv.conf
    rmachine mount -u /etc dev
}

# with_client FLAGS... app /docker ...: a container with the engine's socket and the machine's client.
with_client() {
    run -v /var/run/docker.sock:/var/run/docker.sock -v /usr/bin/hostbox:/docker:ro "$@"
}

nested_bind() {
    mkdir -p unshared
    says "rmachine mount $HOME/unshared dev" with_client app /docker run --rm -v ~/unshared:/p app true
}

foreign_data() {
    echo 'services: {db: {image: app, command: ["true"], volumes: ["./up:/up", "./pg:/pg"]}}' > shop/compose.yaml
    local cure="sudo chown -R $(id -u):$(id -g) $HOME/shop"
    says "$cure/up" docker compose -f shop/compose.yaml create --force-recreate
    has "$said" "$cure/pg"
}

root_chown() { chown -R "$(stat -c %u:%g .)" shop/up shop/pg; }

cured_data() {
    eventually prints 17 run -v ~/shop/up:/up -v ~/shop/pg:/pg app sh -c 'touch /up/x && cat /pg/PG_VERSION'
}

sockets_and_devices() {
    mkdir -p .X11-unix
    [ -S .X11-unix/X0 ] || python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind(".X11-unix/X0")'
    says 'X0 is a socket' run -v ~/.X11-unix:/tmp/.X11-unix -v /run/dbus:/run/dbus -v /run/udev:/run/udev:ro app true
    has "$said" "/run/dbus is the machine's" "/run/udev is the machine's"
    fails 'a machine has none of its devices' run --device /dev/ttyUSB0 app true
    says 'rmachine set dev --ssh-agent' run -v /run/host-services/ssh-auth.sock:/agent app true
    says 'port 8602/udp stays closed' run -p 127.0.0.1:8602:53/udp app true
    fails "workstation's GPU" run --gpus all app true
}

socket_group() {
    local group
    group=$(stat -c %g .rmachine/machines/dev/docker.sock)
    says 'CONTAINER ID' with_client -u 1000 --group-add "$group" app /docker ps
    says 'CONTAINER ID' with_client -u 1000:0 app /docker ps
    fails 'Cannot connect' with_client -u 1000:1000 app /docker ps
}

modules() {
    local kmod
    kmod=$(command -v kmod)
    tar -chP --transform 's,.*/kmod$,modprobe,;s,^/,,' "$kmod" $(ldd "$kmod" | grep -o '/[^ ]*') | docker import - kmod
    prints '' run --cap-add SYS_MODULE -v /lib/modules:/lib/modules:ro -v /lib/modules:/usr/lib/modules:ro \
        kmod /modprobe -a xt_set overlay loop
    says xt_set run app cat /proc/modules
}

low_ports() {
    says 'sudo sysctl net.ipv4.ip_unprivileged_port_start=80' run -p 80:80 -p 8080:8080 app true
    fails 'address already in use' run -p 81:80 app true
    fails 'address already in use' run -p 127.0.0.1:81:80 app true
    fails 'address already in use' run -p 83:80/udp app true
    says 'opens at 127.0.0.1:8082' run -p 82:80 app true
}

lan_closed() {
    says 'rmachine set dev --lan-ports' start site -p 0.0.0.0:8200:80 -p 127.0.0.1:8201:80 app sh -c "$SERVE"
    eventually prints container get localhost:8200
}

lan_open() {
    rmachine set dev --lan-ports
    says 'lan-ports: on' rmachine set dev
    prints '' run -p 0.0.0.0:8202:80 app true
}

lan_closed_again() {
    rmachine set dev --lan-ports=false
    prints container get localhost:8200
}

neighbour() { nsenter --net=/run/netns/neighbour curl -sS --noproxy '*' -m 9 "$LAN:$1"; }
root_neighbour_is_refused() { fails '(7)' neighbour 8200; }

root_neighbour_is_served() {
    prints container neighbour 8200
    fails '(7)' neighbour 8201
}

inventory() { { other images -aq; other volume ls -q; other ps -aq; } | sort; }

migrate() {
    local list='cd /d; find . | sort | xargs stat -c "%N %u:%g %a %h %Y"; cat rows' files before
    eventually other import -c 'VOLUME /anonymous' root.tar old:1
    other tag old:1 old:2
    other volume create --label 'note=a,"b"' old_db
    other volume create -o type=tmpfs -o device=tmpfs outside
    files=$(other run --rm --network none -v old_db:/d old:1 sh -ec "cd /d; echo row > rows; mkdir empty
        ln rows hard; ln -s rows soft; chown -hR 999:998 .; chmod 700 .; chmod 4750 rows; touch -d @9 . rows; $list")
    other run -d --name writer --network none -v busy:/d old:1 sleep 600
    other context create former --docker host=$OTHER
    before=$(inventory)

    fails 'stop writer on the other engine' rmachine migrate --from former dev
    has "$said" 'image old:1, old:2' 'MB copied' 'outside is left out' 'anonymous volumes are left out'
    prints "$files" run -v old_db:/d old:2 sh -c "$list; echo newer > rows"
    prints 'a,"b"' docker volume inspect -f '{{.Labels.note}}' old_db
    other kill writer
    says 'keeps its volume old_db' rmachine migrate --from $OTHER dev
    prints newer run -v old_db:/d old:1 cat /d/rows
    docker volume inspect busy
    prints "$before" inventory
    prints "$files" other run --rm --network none -v old_db:/d old:1 sh -c "$list"
    prints '' docker ps -aq -f name=rmachine-migrate
    fails 'has no `none`' rmachine migrate --from former --volume none dev
    fails 'own engine' rmachine migrate --from rmachine-dev dev
}

# The mode of `secret` shows the ACL's mask, although its group may do nothing.
migrated_acls() {
    mkdir -p acls/inherits
    install -m 600 /dev/null acls/secret
    setfacl -m u:1234:rw acls/secret
    setfacl -m d:g:43:rx acls/inherits
    local expected=$(cd acls; getfacl -nc secret inherits)
    local tools=(--mount type=bind,src=/usr,dst=/usr,ro --mount type=bind,src=/usr/lib,dst=/lib,ro
        --mount type=bind,src=/usr/lib64,dst=/lib64,ro)
    other run --rm --network none "${tools[@]}" -v ~/acls:/from -v acls:/d old:1 /usr/bin/cp -a /from/. /d
    says 'MB copied' rmachine migrate --from former --volume acls dev
    [[ $said != *warning* ]] || { echo "$said" >&2; return 1; }
    rmachine ssh dev "sudo tar --xattrs --xattrs-include='system.*' -C /var/lib/docker/volumes/acls/_data -c ." > acls.tar
    mkdir copied_acls
    tar --xattrs --xattrs-include='system.*' -C copied_acls -xpf acls.tar
    cd copied_acls
    prints "$expected" getfacl -nc secret inherits
}

killed_socket() {
    kill -KILL $(pgrep -u "$UID" -f "$HOME/.* serve-socket dev")
    eventually docker ps
}

# Neither a prune nor a container that uses it makes a partial volume look complete.
killed_migrate() {
    local before
    other run --rm --network none -v big:/d old:1 dd if=/dev/urandom of=/d/file bs=1M count=40
    before=$(inventory)
    rmachine migrate --from former --volume big dev &
    eventually docker volume inspect big
    kill -KILL $! $(< /proc/$!/task/$!/children)
    docker container prune -f
    docker create --name early -v big:/d app true
    fails 'an earlier copy is not complete' rmachine migrate --from former --volume big dev
    prints "$before" inventory
    docker rm early
    docker volume rm big
    says 'MB copied' rmachine migrate --from former --volume big dev
    prints "$(other run --rm --network none -v big:/d old:1 md5sum /d/file)" run -v big:/d app md5sum /d/file
    says 'keeps its volume big' rmachine migrate --from former --volume big dev
}

snapshot() {
    start db --restart unless-stopped -p 15432:80 -v ~/db:/db app sh -c "$SERVE"
    start web --restart unless-stopped -p 15480:80 -v ~/web:/web app sh -c "$SERVE"
    rmachine stop dev
    for command in 'snapshot dev --name one' 'restore dev one'; do
        says "$HOME/db" rmachine $command
        prints 1 grep -c 'shared, not copied' <<< "$said"
    done
    rmachine clone dev two
}

# Some installers copy the zone, and leave /etc/timezone as it was.
root_travel() { cp --remove-destination /usr/share/zoneinfo/Asia/Tokyo /etc/localtime; }

taken_at_boot() {
    native 15432
    says 'container `db` does not run' rmachine start dev
    prints '' docker port db
    says 'address already in use' docker inspect -f '{{.State.Error}}' db
    fails 'address already in use' docker start db
    eventually prints container get localhost:15480
    kill $!
    eventually docker start db
    eventually prints container get localhost:15432
    has_zone Europe/Berlin +0900
}

# The clone has the same containers, with the same ports.
two_machines() {
    says 'port 15480/tcp of `web` on `two` is open at' rmachine start two
    has "$said" "$HOME/db is read-only"
    prints true docker $(rmachine config two) inspect -f '{{.State.Running}}' web
    docker $(rmachine config two) restart web
    rmachine rm -y two
}

taken_by_service() {
    native 15435
    docker swarm init --advertise-addr 10.0.2.15
    eventually docker service ls
    fails 'address already in use' docker service create -d --no-resolve-image -p 15435:80 app sleep 99
    echo 'services: {web: {image: app, command: [sleep, "99"], ports: ["15435:80"]}}' > stack.yml
    fails 'address already in use' docker stack deploy -d --resolve-image never -c stack.yml outlet
    docker service create -d --no-resolve-image --name site -p 15436:80 app sleep 99
    fails 'address already in use' docker service update -d --publish-add 15435:81 site
    docker service update -d --publish-add 15437:81 site
    docker service scale -d site=2
    docker service update -d --publish-rm 81 site
    eventually is_closed localhost:15437
    native 15437
    fails 'address already in use' docker service rollback -d site
    docker service create -d --no-resolve-image --name direct --replicas 0 -p mode=host,published=15435,target=80 app sleep 99
    fails 'address already in use' docker service scale -d direct=1
    says 'rmachine port ls dev' docker service create -d --no-resolve-image --name chosen -p 80 app sleep 99
    says 'rmachine port ls dev' docker service update -d --publish-add 81 chosen
    says chosen docker service scale -d chosen=0
    [[ $said != *'port ls'* ]]
}

"$1"
