# A list at a compacted revision gets 410. An API server compacts up to the revision of its previous round, so that takes
# two rounds, and until then its cache answers. The lab shortens the rounds from five minutes.
revision=$(kubectl create configmap first -o 'jsonpath={.metadata.resourceVersion}')
list="/api/v1/namespaces/$STEP/configmaps?resourceVersion=$revision&resourceVersionMatch=Exact"
has '"first"' kubectl get --raw "$list"
kubectl create configmap second >/dev/null
eventually refuses '\(Expired\)' kubectl get --raw "$list"
