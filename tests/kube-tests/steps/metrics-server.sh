# What metrics-server needs: a ServiceAccount reads kubelets' figures and trusts their certificates, the front proxy is
# announced, and our APIService gives way to its manifest and returns afterwards. The program itself does not run here.
pod scraped "$B" | create
ready scraped
kubectl create clusterrole scraper --verb=get --resource=nodes/metrics >/dev/null
kubectl create clusterrolebinding scraper --clusterrole=scraper --serviceaccount="$STEP:default" >/dev/null
inside scraped 'cat /var/run/secrets/kubernetes.io/serviceaccount/ca.crt' >ca.crt
token=$(inside scraped 'cat /var/run/secrets/kubernetes.io/serviceaccount/token')
scrape() { curl -fsS -m 20 --cacert ca.crt -H "Authorization: Bearer $token" "https://$(address "$B"):10250/metrics/resource"; }
eventually has '^container_cpu_usage_seconds_total.*pod="scraped"' scrape
has '^container_start_time_seconds.*pod="scraped"' scrape
has '^node_memory_working_set_bytes' scrape
has 'front-proxy-client' kubectl get -n kube-system configmap/extension-apiserver-authentication -o yaml

api=apiservice/v1beta1.metrics.k8s.io
kubectl apply --validate=false -f - >/dev/null 2>&1 <<END
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.metrics.k8s.io}
spec:
  group: metrics.k8s.io
  groupPriorityMinimum: 100
  insecureSkipTLSVerify: true
  service: {name: metrics-server, namespace: kube-system}
  version: v1beta1
  versionPriority: 100
END
eventually is 'metrics-server 443' field $api '.spec.service.name} {.spec.service.port'
eventually is '' kubectl get -n kube-system configmap/rmachine-addons -o 'jsonpath={.data.metrics-api}'
kubectl delete $api >/dev/null
eventually has "^$B " kubectl top node "$B"
