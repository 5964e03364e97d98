# Limits reach the cgroup, can be changed in place, and end a container that exceeds them.
{
    pod sized "$A" 'resources: {limits: {memory: 64Mi, cpu: 500m}, requests: {memory: 16Mi, cpu: 10m}}'
    pod greedy "$B" 'command: [dd, if=/dev/zero, of=/dev/null, bs=200M, count=1], resources: {limits: {memory: 32Mi}}' \
        'restartPolicy: Never'
} | create
limits() {
    inside sized 'cd /sys/fs/cgroup; if [ -e memory.max ]; then echo $(cat memory.max cpu.max)
        else echo $(cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us); fi'
}
ready sized
is '67108864 50000 100000' limits
kubectl patch pod sized --subresource=resize \
    -p '{"spec": {"containers": [{"name": "main", "resources": {"limits": {"memory": "128Mi", "cpu": "700m"}}}]}}' >/dev/null
eventually is '134217728 70000 100000' limits
is 0 field pod/sized '.status.containerStatuses[0].restartCount'
reaches pod/greedy .status.phase Failed
is OOMKilled field pod/greedy '.status.containerStatuses[0].state.terminated.reason'
