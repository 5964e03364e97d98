# `kubectl top`, kubelet's summary, and cAdvisor's series with the names of containers.
pod measured "$B" | create
ready measured
kubelet() { kubectl get --raw "/api/v1/nodes/$B/proxy/$1" | grep -E "$2"; }
eventually has '^measured +[0-9]+m +[0-9]+Mi' kubectl top pod measured
eventually has "^$B +[0-9]+m +[0-9]+% +[0-9]+Mi" kubectl top node "$B"
eventually has '^measured +[0-9]+n +[0-9]+Ki +10s' kubectl get podmetrics
eventually has "^$B +[0-9]+n +[0-9]+Ki" kubectl get nodemetrics "$B"
eventually has 'container="main".*image="[^"]*tools:1".*pod="measured"' kubelet metrics/cadvisor ^container_memory_working_set_bytes
eventually has 'interface="eth0".*pod="measured"' kubelet metrics/cadvisor ^container_network_receive_bytes_total
has measured kubelet stats/summary '"name": ?"measured"'
