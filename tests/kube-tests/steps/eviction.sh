# A pod that writes more into its container than its limit allows is evicted.
pod writer "$B" 'command: [sh, -c, "dd if=/dev/zero of=/big bs=1M count=8; exec serve"],
    resources: {limits: {ephemeral-storage: 4Mi}}' | create
reaches pod/writer .status.reason Evicted
has 'ephemeral' field pod/writer .status.message
