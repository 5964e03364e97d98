# The reference cluster has no kubed, which would let the API server reach kubelets for `logs` and `exec`.
kubectl create clusterrolebinding kubelet-client --clusterrole=system:kubelet-api-admin --user=kube-apiserver-kubelet-client
