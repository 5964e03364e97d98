# A small shop, with one fault of each kind.
unit() { printf '[Unit]\nDescription=%s\n[Service]\nExecStart=%s\n[X-Fleet]\n%s\n' "$2" "$3" "$4" > "$1.service"; }
echo 'while :; do for page in / /cart /search; do echo "GET $page 200"; done; sleep 5; done' > serve
echo 'echo "dumping orders"; echo "cannot write /backup/orders.sql" >&2; exit 1' > dump
unit web@ 'Web front end %i' "/bin/sh $PWD/serve" 'Conflicts=web@*'
unit queue 'Order queue' '/bin/sleep 9999' ''
unit backup 'Nightly backup' "/bin/sh $PWD/dump" 'MachineID=11111111'
unit reports 'Sales reports' '/bin/sleep 9999' 'MachineMetadata=region=eu'
fleetctl submit web@.service
fleetctl start --no-block web@1 web@2 web@3 backup.service reports.service

cat > shop.yml <<END
version: "3.8"
services:
  api: {image: busybox, command: "sh -c 'echo listening; sleep 9999'", deploy: {replicas: 2}}
  search: {image: busybox, command: sleep 9999, deploy: {placement: {constraints: [node.labels.disk==ssd]}}}
END
docker stack deploy --resolve-image never -c shop.yml shop
docker run -d --name cache --stop-signal KILL busybox sleep 9999

for workers in 2 4 8; do
    rmachine kvctl put /shop/config "$(printf 'currency = EUR\nworkers = %s\ntimeout = 30s' $workers)"
done
rmachine kvctl put /shop/flags/checkout on
