# A pod that writes more into its container than its limit allows is evicted. It ignores SIGTERM, or it would count
# as completed.
pod writer "$B" 'command: [sh, -c, "dd if=/dev/zero of=/big bs=1M count=8; exec sleep 9999"],
    resources: {limits: {ephemeral-storage: 4Mi}}' 'terminationGracePeriodSeconds: 1' | create
reaches pod/writer .status.reason Evicted
has 'ephemeral' field pod/writer .status.message
