# A web application behind Traefik, with PostgreSQL on a claim. It finds its database only if an admission webhook on the
# other node has changed its pod. ~/debian is a Debian root with PostgreSQL and Python, and ~/traefik.yaml is the manual's.
tar -C ~/debian/ --numeric-owner --exclude={bitcode,gconv,./var/cache} -c . | docker-on "$A" import - debian >/dev/null
docker-on "$A" build -q -t shop:1 "$STEPS/shop" >/dev/null
mkdir image
cp "$(command -v traefik)" image
printf '%s\n' 'FROM debian' 'COPY traefik /' 'ENTRYPOINT ["/traefik"]' >image/Dockerfile
docker-on "$A" build -q -t traefik:v3.7.1 image >/dev/null

kubectl label node "$A" tier=front >/dev/null
kubectl label node "$B" tier=back >/dev/null
openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out certificate -subj /CN=shop \
    -addext subjectAltName=DNS:shop.test,DNS:webhook.shop.svc 2>/dev/null
kubectl create secret tls tls --cert=certificate --key=key >/dev/null
sed 's|serviceAccountName: .*|&\n      nodeSelector: {tier: front}|' ~/traefik.yaml | command kubectl apply -f - >/dev/null
create <"$STEPS/shop/database.yaml"
sed "s|CERTIFICATE|$(base64 -w0 certificate)|" "$STEPS/shop/webhook.yaml" | create
webhook_refuses() { eventually refuses 'needs the label team' kubectl run stray --dry-run=server --image=shop:1 --labels=app=web; }
webhook_refuses
create <"$STEPS/shop/web.yaml"
STEP=traefik rolled_out deployment/traefik
for workload in statefulset/db deployment/web; do rolled_out $workload; done

entrance=$(address "$A")
shop() { curl -fsS -m 20 --cacert certificate --resolve "shop.test:443:$entrance" "https://shop.test$1" "${@:2}"; }
eventually is "$entrance" field ingress/shop '.status.loadBalancer.ingress[*].ip'
eventually is '[]' shop /
is "\"$WORKSTATION\"" shop /client
is '["apples"]' shop / -d apples

# No request fails during an update.
kubectl rollout restart deployment/web >/dev/null
rolled_out deployment/web &
update=$!
while kill -0 $update 2>/dev/null || [ "$(kubectl get pods -l app=web -o name | wc -l)" != 1 ]; do
    is '["apples"]' shop /
    sleep 0.3
done
wait $update

# The orders survive the engine, a crash of the database, and its pod.
on "$B" 'kill -9 $(cat /run/docker.pid)'
is '["pears"]' shop / -d pears
on "$B" 'kill -9 $(pgrep -ox postgres)'
reaches pod/db-0 '.status.containerStatuses[0].restartCount' 1
eventually has 'automatic recovery' kubectl logs db-0
eventually is '["apples", "pears"]' shop /
kubectl delete pod db-0 --timeout="${PATIENCE}s" >/dev/null
eventually is '["apples", "pears"]' shop /
has 'database system was shut down at' kubectl logs db-0
webhook_refuses
