apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}-web"}
data:
  page: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n%s: ' "$TITLE"
    wget -qO- "{{ .Release.Name }}-db-0.{{ .Release.Name }}-db/cgi-bin/rows/$PASSWORD?revision-$REVISION"
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: "{{ .Release.Name }}-web"}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: main
        image: {{ .Values.image }}
        env:
        - {name: TITLE, value: "{{ .Values.title }}"}
        - {name: REVISION, value: "{{ .Release.Revision }}"}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: "{{ .Release.Name }}-db", key: password}}}
        volumeMounts: [{name: program, mountPath: /www/cgi-bin}]
      volumes: [{name: program, configMap: {name: "{{ .Release.Name }}-web", defaultMode: 0755}}]
