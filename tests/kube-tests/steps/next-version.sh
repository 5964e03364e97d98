# The cluster has the settings of 1.37: kubelet has no `--containerd`, the host's path is free for a real containerd, and
# the metrics have the version v1. The step `metrics` shows that cAdvisor still finds the engine.
is '' on "$B" 'sed -n /--containerd=/p /run/systemd/system/kubelet.service; ls -A /run/containerd'
eventually has '"apiVersion":"metrics.k8s.io/v1".*"name":"'"$B" kubectl get --raw /apis/metrics.k8s.io/v1/nodes
eventually has '"apiVersion":"metrics.k8s.io/v1beta1"' kubectl get --raw /apis/metrics.k8s.io/v1beta1/nodes
