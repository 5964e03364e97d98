# A Deployment is updated and rolled back, and its Service answers throughout.
{
    pod client "$A"
    service web web
    cat <<END
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxSurge: 2, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: main
        image: tools:1
        env: [{name: VERSION, value: one}]
        readinessProbe: {httpGet: {path: /cgi-bin/who, port: 80}, periodSeconds: 2, timeoutSeconds: $PATIENCE}
        lifecycle: {preStop: {exec: {command: [sleep, "$((PATIENCE / 15))"]}}}
END
} | create
versions() { inside client 'for i in 1 2 3 4 5 6; do wget -qO- web/cgi-bin/who; done | cut -d" " -f3 | sort -u'; }
ready client
rolled_out deployment/web
eventually is one versions

inside client "for i in \$(seq $((PATIENCE * 8))); do
    wget -qO- web/cgi-bin/who >/dev/null; [ ! -e /tmp/done ] || exit 0; sleep 0.3
done; exit 1" &
requests=$!
kubectl set env deployment/web VERSION=two >/dev/null
rolled_out deployment/web
eventually is two versions
kubectl rollout undo deployment/web >/dev/null
rolled_out deployment/web
eventually is one versions
inside client 'touch /tmp/done'
wait $requests
