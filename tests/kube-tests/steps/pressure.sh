# Pods without limits that take all memory, then the whole disk, are killed or evicted, and everything else stays.
# Only for a machine: in namespaces they would take those of the host.
daemons() { on "$A" 'systemctl show -p Id -p MainPID kv docker fleet kubernetes kubelet kube-apiserver kube-controller-manager kube-scheduler'; }
ended() { field "pod/$1" '.status.phase} {.status.reason} {.status.containerStatuses[0].state.terminated.reason} {.status.message'; }
free_space() { on "$A" 'test $(stat -f -c %a /var) -gt $(($(stat -f -c %b /var) / 2))'; }
once='restartPolicy: Never, terminationGracePeriodSeconds: 1'
pod bystander "$A" 'resources: {requests: {memory: 32Mi, ephemeral-storage: 16Mi}}' | create
ready bystander
before=$(daemons)

# The engine is spared, but not what it starts.
is -998 on "$A" 'cat /proc/$(cat /run/docker.pid)/oom_score_adj'
docker-on "$A" run -d --name plain --network none tools:1 >/dev/null
is $'0\n0' docker-on "$A" exec plain cat /proc/1/oom_score_adj /proc/self/oom_score_adj
is '' on "$A" 'test $(cat /sys/fs/cgroup/kubepods/pids.max) -lt $(cat /proc/sys/kernel/threads-max)'

pod memory "$A" 'command: [sh, -c, "for i in $(seq 64); do dd if=/dev/zero bs=128M count=1 | sleep 9999 & sleep 1; done; wait"]' "$once" | create
eventually has '^Failed.*(OOMKilled|low on resource: memory)' ended memory
is "$before" daemons
eventually is '' field "node/$A" .spec.taints

# It leaves no block free, faster than kubelet looks.
pod disk "$A" 'command: [sh, -c, "fallocate -l 100G /big; cat /dev/zero >/rest; exec sleep 9999"],
    resources: {requests: {memory: 32Mi}}' "$once" | create
eventually has '^Failed Evicted.*low on resource: ephemeral-storage' ended disk
eventually is '' free_space
eventually has created kubectl create deployment later --image=tools:1
rolled_out deployment/later
is "$before" daemons
is 'Running 0' field pod/bystander '.status.phase} {.status.containerStatuses[0].restartCount'
is '' docker-on "$A" exec plain true
