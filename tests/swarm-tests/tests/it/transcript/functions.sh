# Shorthands for the transcripts.

# create NAME OPTIONS... IMAGE COMMAND...
create() { docker service create -d --no-resolve-image --stop-signal KILL --name "$@"; }
update() { docker service update -d --no-resolve-image "$@"; }
# show SERVICE FIELD
show() { docker service inspect -f "{{json $2}}" "$1"; }
# The tasks of a service, without their ages.
tasks() { docker service ps --no-trunc --format '{{.Name}} {{.DesiredState}} {{index (split .CurrentState " ") 0}} {{.Error}}' "$@"; }
# The nodes where a service runs.
nodes() { docker service ps -f desired-state=running --format '{{.Node}} {{.CurrentState}}' "$1" | grep Running | cut -d' ' -f1 | sort | xargs; }
# on SERVICE NODE...: whether it runs exactly there.
on() { [ "$(echo "$1" $(nodes "$1"))" = "$*" ]; }
# The running container of a service on this node.
container() { docker ps -q -f "label=com.docker.swarm.service.name=$1" | head -1; }

# api METHOD PATH [BODY]
api() { curl -gs --unix-socket sock -w '\n%{http_code}\n' -H 'Content-Type: application/json' -X "$1" ${3:+-d "$3"} "http://localhost/v1.41$2"; }
version() { api GET "$1" | grep -o '"Index":[0-9]*' | head -1 | cut -d: -f2; }
# change PATH BODY [QUERY]
change() { api POST "$1/update?version=$(version "$1")$3" "$2"; }
# spec NAME [FIELDS OF THE SERVICE [OF THE TEMPLATE [OF THE CONTAINER]]]: a service without replicas.
spec() { echo '{"Name":"'"$1"'","Mode":{"Replicated":{"Replicas":0}},'"${2:+$2,}"'"TaskTemplate":{'"${3:+$3,}"'"ContainerSpec":{'"${4:+$4,}"'"Image":"busybox"}}}'; }
post() { api POST /services/create "$(spec "$@")"; }

# deploy REPLICAS [OPTIONS...]
deploy() {
    echo hunter2 > password
    echo debug > settings
    cat > stack.yml <<END
version: "3.8"
services:
  web:
    image: busybox
    command: sleep 999
    stop_signal: KILL
    environment: {A: b, C: d}
    networks: [outside]
    secrets: [password]
    configs: [{source: settings, target: /etc/settings}]
    volumes: ["data:/data"]
    # Without the label, which Docker ignores, our replicas would all run where the volume is.
    deploy: {replicas: $1, labels: [rmachine.volumes=ignore], resources: {limits: {memory: 64M}}}
  cache:
    image: busybox
    ports: ["6379:6379"]
    deploy: {replicas: 0}
networks: {outside: {external: true, name: host}}
volumes: {data: {}}
secrets: {password: {file: password}}
configs: {settings: {file: settings}}
END
    shift
    docker stack deploy -d --resolve-image never -c stack.yml "$@" demo | sort
}
