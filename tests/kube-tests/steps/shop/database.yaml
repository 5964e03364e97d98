{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {PGPASSWORD: hunter2}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {clusterIP: None, selector: {app: db}, ports: [{port: 5432}]}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {tier: back}
      containers:
      - name: main
        image: shop:1
        command: [/database]
        envFrom: [{secretRef: {name: db}}]
        volumeMounts: [{name: data, mountPath: /volume}]
        readinessProbe: {exec: {command: [/usr/lib/postgresql/17/bin/pg_isready]}, periodSeconds: 2, timeoutSeconds: 10}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
