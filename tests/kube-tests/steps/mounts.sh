# ConfigMaps, Secrets, subPath, memory volumes, and what a security context asks for.
kubectl create configmap settings --from-literal=a.conf=one --from-literal=b.conf=two >/dev/null
kubectl create secret generic login --from-literal=password=hunter2 >/dev/null
{
    pod files "$B" 'volumeMounts: [
        {name: settings, mountPath: /etc/a.conf, subPath: a.conf}, {name: login, mountPath: /login},
        {name: scratch, mountPath: /part, subPath: x/y}, {name: scratch, mountPath: /whole}]' \
        'volumes: [{name: settings, configMap: {name: settings}}, {name: login, secret: {secretName: login}},
        {name: scratch, emptyDir: {medium: Memory}}]'
    pod confined "$A" 'command: [sleep, "9999"], securityContext: {runAsUser: 1000, runAsGroup: 2000,
        readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]},
        seccompProfile: {type: RuntimeDefault}}' 'shareProcessNamespace: true, securityContext: {fsGroup: 3000}'
} | create
ready files confined
is 'one hunter2 written' inside files 'echo written > /part/f; echo $(cat /etc/a.conf) $(cat /login/password /dev/null) $(cat /whole/x/y/f)'
refuses 'Read-only' inside files 'touch /login/new'
is '1000 2000 3000' inside confined 'echo $(id -u) $(id -G)'
is '0000000000000000 1 2' inside confined 'echo $(grep -E "^(CapBnd|NoNewPrivs|Seccomp):" /proc/self/status | cut -f2)'
has '^/ ro' inside confined 'cut -d" " -f2,4 /proc/mounts'
has '^([2-9]|[0-9]{2,})$' inside confined 'pidof sleep'
uid=$(field pod/files .metadata.uid)
kubectl delete pod files --timeout="${PATIENCE}s" >/dev/null
eventually is '' on "$B" "! grep $uid /proc/mounts"
