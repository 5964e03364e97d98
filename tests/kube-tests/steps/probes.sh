# Probes of each kind decide about readiness and restarts.
every="periodSeconds: 2, timeoutSeconds: $PATIENCE"
{
    pod gated "$A" "readinessProbe: {exec: {command: [cat, /tmp/open]}, $every},
        startupProbe: {tcpSocket: {port: 80}, failureThreshold: 100, $every}"
    pod watched "$B" "command: [sh, -c, 'echo started; touch /www/alive; exec serve'],
        livenessProbe: {httpGet: {path: /alive, port: 80}, failureThreshold: 3, $every}"
} | create
reaches pod/gated '.status.containerStatuses[0].started' true
is false field pod/gated '.status.containerStatuses[0].ready'
inside gated 'touch /tmp/open'
ready gated watched
inside watched 'rm /www/alive'
reaches pod/watched '.status.containerStatuses[0].restartCount' 1
is started kubectl logs watched --previous
