# Today's daemons found what a release stored in `before-upgrade`: the same objects, the pod's log, and the claim's files.
stored() { kubectl --namespace before-upgrade "$@"; }
eventually is $'started\nstarted' stored exec web -- cat /data/starts
is "$(cat ~/objects)" identities before-upgrade
is 'größe kept 7:8 640' stored exec web -- sh -c 'echo $PASSWORD $(cat /data/file; stat -c "%u:%g %a" /data/file)'
eventually is '1 /data/starts' stored logs --previous web

pod new '""' | create
ready new
eventually has '^web ' inside new 'timeout 10 wget -qO- web.before-upgrade/cgi-bin/who'

# The volume still goes with its claim.
directory=$(kubectl get persistentvolumes -o 'jsonpath={.items[0].spec.local.path}{.items[0].spec.hostPath.path}')
is kept on "$A" "cat $directory/file"
stored delete --timeout="${PATIENCE}s" pod/web persistentvolumeclaim/data >/dev/null
eventually is '' on "$A" "test ! -e $directory"
