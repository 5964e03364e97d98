# Jobs, DaemonSets and init containers, and how the end of a container is reported.
{
    pod fails "$A" 'command: [sh, -c, "printf why > /dev/termination-log; exit 3"]' 'restartPolicy: Never'
    pod missing "$B" 'command: [/no/such/program]' 'restartPolicy: Never'
    cat <<END
---
apiVersion: batch/v1
kind: Job
metadata: {name: sum}
spec:
  completions: 2
  parallelism: 2
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: work, emptyDir: {}}]
      initContainers:
      - {name: first, image: "tools:1", command: [sh, -c, "echo 42 > /work/n"], volumeMounts: [{name: work, mountPath: /work}]}
      containers:
      - {name: main, image: "tools:1", command: [cat, /work/n], volumeMounts: [{name: work, mountPath: /work}]}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      hostNetwork: true
      hostPID: true
      containers: [{name: main, image: "tools:1", command: [sh, -c, "hostname; pidof kubed; exec sleep 9999"]}]
END
} | create
ended='.status.containerStatuses[0].state.terminated'
reaches job/sum .status.succeeded 2
is $'42\n42' kubectl logs -l job-name=sum -c main
reaches pod/fails .status.phase Failed
is '3 Error why' field pod/fails "$ended.exitCode} {$ended.reason} {$ended.message"
reaches pod/missing .status.phase Failed
is '128 StartError' field pod/missing "$ended.exitCode} {$ended.reason"
rolled_out daemonset/agent
for node in $NODES; do has "^$node\$" kubectl logs -l app=agent; done
has '^[0-9]+' kubectl logs -l app=agent
