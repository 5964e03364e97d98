# Pods survive a killed engine, kubelet and kubed, and the node starts new ones afterwards.
{
    pod counter "$B" 'command: [sh, -c, "httpd -h /www; for i in $(seq 9999); do echo $i; sleep 1; done"]'
    pod client "$A"
    service counter counter
} | create
ready counter client
identity() { field pod/counter '.status.podIP} {.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount'; }
gaps() { kubectl logs counter | awk '$1 != NR { print "line " NR " is " $1; exit }'; }
before=$(identity)
eventually has '^counter ' inside client 'wget -qO- counter/cgi-bin/who'

# A kubelet may run behind a loader, so it is found by its unit.
on "$B" 'kill -9 $(cat /run/docker.pid) && systemctl kill -s KILL kubelet kubernetes'
has '^counter ' inside client 'wget -qO- counter/cgi-bin/who'
pod later "$B" | create
ready later
eventually has '^counter ' inside later 'wget -qO- counter/cgi-bin/who'
is "$before" identity
is counter inside counter hostname
is '' gaps
kubectl delete pod counter --grace-period=1 --timeout="${PATIENCE}s" >/dev/null
