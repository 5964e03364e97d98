apiVersion: apps/v1
kind: Deployment
metadata: {name: webhook}
spec:
  selector: {matchLabels: {app: webhook}}
  template:
    metadata: {labels: {app: webhook}}
    spec:
      nodeSelector: {tier: back}
      containers:
      - {name: main, image: "shop:1", command: [python3, /shop.py, webhook], volumeMounts: [{name: tls, mountPath: /tls}]}
      volumes: [{name: tls, secret: {secretName: tls}}]
---
{apiVersion: v1, kind: Service, metadata: {name: webhook}, spec: {selector: {app: webhook}, ports: [{port: 443, targetPort: 8000}]}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: shop}
webhooks:
- name: pods.shop.test
  admissionReviewVersions: [v1]
  sideEffects: None
  objectSelector: {matchLabels: {app: web}}
  rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
  clientConfig: {service: {name: webhook, namespace: shop}, caBundle: CERTIFICATE}
