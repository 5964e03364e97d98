# The benchmark's work on one node of the lab. It prints lines of a name and a number.
idle='command: [sleep, "9999"]' quick='terminationGracePeriodSeconds: 1'
eventually is True field "node/$A" '.status.conditions[?(@.type=="Ready")].status'
# Without kubed, the API server may not read kubelet's metrics yet.
kubectl create clusterrolebinding "$STEP" --clusterrole=system:kubelet-api-admin --group=system:authenticated >/dev/null
{ service web idle; pod idle-0 "$A" "$idle" "$quick"; } | create
ready idle-0

# kubelet times its calls of the runtime.
runtime() {
    kubectl get --raw "/api/v1/nodes/$A/proxy/metrics" |
        awk '/^kubelet_runtime_operations_duration_seconds_sum.*"(run_podsandbox|create_container|start_container)"/ { ms += $2 * 1000 }
            END { printf "%f\n", ms }'
}
for i in $(seq 9); do
    runtime
    pod "idle-$i" "$A" "$idle" "$quick" | create
    ready "idle-$i"
done >totals
runtime >>totals
echo "start_ms $(awk 'NR > 1 { print $1 - last } { last = $1 }' totals | sort -n | sed -n 5p)"

for i in $(seq 10 29); do pod "idle-$i" "$A" "$idle" "$quick"; done | create
ready idle-{10..29}
sleep 10
for sample in 0 1 2 3; do
    [ $sample = 0 ] || sleep 10
    on "$A" ~/lab/usage >"usage-$sample"
    grep -Eq '^(kvd|etcd) [1-9]' "usage-$sample"
    awk '{ kib += $2; ticks += $3 } END { print kib / 1024, ticks }' "usage-$sample"
done >samples
echo "memory_mib $(tail -n 3 samples | cut -d' ' -f1 | sort -n | sed -n 2p)"
awk -v hz="$(getconf CLK_TCK)" 'NR == 1 { first = $2 } END { print "idle_percent", ($2 - first) / hz / 30 * 100 }' samples
awk '{ kib[$1] += $2 } END { for (name in kib) print "memory_mib_of_" name, kib[name] / 1024 }' usage-3

kubectl delete pods --all --timeout="${PATIENCE}s" >/dev/null
began=$(date +%s.%N)
kubectl create deployment many --image=tools:1 --replicas=110 -- sleep 9999 >/dev/null
reaches deployment/many .status.readyReplicas 110
date +%s.%N | awk -v began="$began" '{ print "many_s", $1 - began }'
