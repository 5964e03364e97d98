# What plugins expect of the runtime: pods' namespaces are where their agents look, and a limit of bandwidth holds.
{
    pod server "$B"
    pod limited "$B" | sed 's|metadata: {|&annotations: {kubernetes.io/ingress-bandwidth: 1M}, |'
} | create
ready server limited
namespace=$(inside server 'stat -L -c %i /proc/self/ns/net')
has "^$namespace\$" on "$B" 'stat -c %i /var/run/netns/* 2>/dev/null; true'
inside server 'head -c 400000 /dev/zero >/www/large'
has '^([3-9]|[1-9][0-9]+) 400000$' inside limited \
    "began=\$(date +%s); size=\$(wget -qO- $(field pod/server .status.podIP)/large | wc -c); echo \$((\$(date +%s) - began)) \$size"
