# The database appends the rows that it is sent to a file on its volume, and returns them all.
apiVersion: v1
kind: Secret
metadata: {name: "{{ .Release.Name }}-db"}
stringData:
  password: {{ .Values.password }}
  rows: |
    #!/bin/sh
    [ "$PATH_INFO" = "/$PASSWORD" ] || exit
    printf 'Content-Type: text/plain\r\n\r\n'
    grep -sqx "$QUERY_STRING" /data/rows || echo "$QUERY_STRING" >> /data/rows
    xargs < /data/rows
---
apiVersion: v1
kind: Service
metadata: {name: "{{ .Release.Name }}-db"}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: "{{ .Release.Name }}-db"}
spec:
  serviceName: {{ .Release.Name }}-db
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {revision: "{{ .Release.Revision }}"}
    spec:
      containers:
      - name: main
        image: {{ .Values.image }}
        env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: "{{ .Release.Name }}-db", key: password}}}]
        readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 2}
        volumeMounts: [{name: data, mountPath: /data}, {name: program, mountPath: /www/cgi-bin/rows, subPath: rows}]
      volumes: [{name: program, secret: {secretName: "{{ .Release.Name }}-db", defaultMode: 0755}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
