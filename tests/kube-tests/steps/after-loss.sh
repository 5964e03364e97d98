# The first machine is lost: kubectl and Services keep working, and new pods start.
servers() { kubectl exec -n before-loss client -- sh -ec 'for i in $(seq 30); do timeout 10 wget -qO- web/cgi-bin/who || echo failed; done |
    cut -d" " -f1 | sort -u | xargs'; }
pod new "$B" | create
ready new
PATIENCE=$((PATIENCE * 2)) reaches "node/$A" '.status.conditions[?(@.type=="Ready")].status' Unknown
eventually is "$(printf 'web-%s\n' ${NODES#* } | xargs)" servers
