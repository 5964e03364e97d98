# With arguments, runs restic on this node's repository. Without, backs up until something fails, which fails the task.
set -eu
# One repository for each node, so that nodes never wait for each other's locks.
export RESTIC_REPOSITORY="$REPOSITORY/${NODE:-$(hostname)}"
export RESTIC_PASSWORD_FILE=/run/secrets/restic-password
export AWS_SHARED_CREDENTIALS_FILE=/run/secrets/restic-credentials
if [ $# -gt 0 ]; then exec restic "$@"; fi

restic cat config > /dev/null 2>&1 || restic init
while true; do
    restic unlock
    restic backup --one-file-system /volumes
    # Everything recent stays, so that the empty volumes of a replaced node push out no backup of the lost one.
    restic forget --keep-within 14d --keep-monthly 6 --prune
    sleep "$INTERVAL"
done
