# The horizontal autoscaler adds a pod to a busy Deployment.
create <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: busy}
spec:
  selector: {matchLabels: {app: busy}}
  template:
    metadata: {labels: {app: busy}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: "tools:1", command: [md5sum, /dev/zero], resources: {requests: {cpu: 10m}, limits: {cpu: 50m}}}
END
kubectl autoscale deployment/busy --max=2 --cpu=50% >/dev/null
PATIENCE=$((PATIENCE * 2)) reaches deployment/busy .status.readyReplicas 2
kubectl delete deployment/busy >/dev/null
