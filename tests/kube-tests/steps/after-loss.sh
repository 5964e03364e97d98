# The machine LOST, or the first, is gone: kubectl and Services keep working, and new pods start.
LOST=${LOST:-$A}
servers() { kubectl exec -n before-loss client -- sh -ec 'for i in $(seq 30); do timeout 10 wget -qO- web/cgi-bin/who || echo failed; done |
    cut -d" " -f1 | sort -u | xargs'; }
pod new "$B" | create
ready new
PATIENCE=$((PATIENCE * 2)) reaches "node/$LOST" '.status.conditions[?(@.type=="Ready")].status' Unknown
eventually is "$(printf 'web-%s\n' $NODES | grep -vx "web-$LOST" | xargs)" servers
