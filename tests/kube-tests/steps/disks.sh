# Disks as volumes: a blank disk is formatted and keeps its files, a raw one reaches its pod, and a disk that holds
# anything else stays unchanged. The disks are loop devices of the node, so this step is only for machines.
directory=/var/lib/test-disks
declare -A device
# disk NAME [LINE]: a disk of 32 MiB, after LINE has filled its file with the help of `put OFFSET BYTES`.
disk() {
    device[$1]=$(on "$A" "set -e; mkdir -p $directory; cd $directory; truncate -s 32M $1
        put() { printf \"\$2\" | dd of=$1 bs=1 seek=\$1 conv=notrunc status=none; }
        ${2:-:}; losetup -f --show $1")
}
# volume NAME MODE: the disk as a volume, its claim, and a pod that uses the claim.
volume() {
    local common="storageClassName: disks, volumeMode: $2, accessModes: [ReadWriteOnce]"
    cat <<EOF
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1}
spec: {$common, capacity: {storage: 32Mi}, local: {path: ${device[$1]}}, nodeAffinity: {required: {nodeSelectorTerms:
  [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$A]}]}]}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: $1}
spec: {$common, volumeName: $1, resources: {requests: {storage: 32Mi}}}
EOF
    user "$@"
}
user() {
    local use='volumeMounts: [{name: disk, mountPath: /data}]'
    [ "$2" = Filesystem ] || use='volumeDevices: [{name: disk, devicePath: /dev/raw}]'
    pod "$1" '""' "$use" "volumes: [{name: disk, persistentVolumeClaim: {claimName: $1}}]"
}
used=(partitions lvm unknown)
checksums() { on "$A" "sync; cd $directory; sha256sum ${used[*]}"; }

disk blank
disk raw "put 0 written-by-the-node"
disk partitions "put 446 '\\200\\0\\0\\0\\203\\0\\0\\0\\0\\10\\0\\0\\0\\10\\0\\0'; put 510 '\\125\\252'"
disk lvm "put 512 'LABELONE\\1'; put 532 '\\40\\0\\0\\0LVM2 001'"
disk unknown "put 3000000 data"
before=$(checksums)
{
    for name in blank "${used[@]}"; do volume "$name" Filesystem; done
    volume raw Block
} | create
ready blank raw

has "^${device[blank]} /data ext4 " inside blank 'echo kept >/data/file; cat /proc/mounts'
is written-by-the-node inside raw 'head -c 19 /dev/raw; printf written-by-the-pod. | dd of=/dev/raw conv=fsync 2>/dev/null'
is written-by-the-pod. on "$A" "head -c 19 $directory/raw"
has volumeDevices on "$A" 'losetup -a'

for name in "${used[@]}"; do
    eventually has 'FailedMount.*mount failed' kubectl events --for "pod/$name"
    is Pending field "pod/$name" .status.phase
done
is "$before" checksums

# kubelet releases the raw disk, and checks the filesystem before it mounts that again.
kubectl delete --timeout="${PATIENCE}s" pods --all >/dev/null
eventually is '' on "$A" "losetup -a | sed -n /volumeDevices/p; sed -n '\\|^${device[blank]} |p' /proc/mounts"
user blank Filesystem | create
ready blank
is kept inside blank 'cat /data/file'
is '' on "$A" "journalctl -u kubelet | sed -n \"/'fsck' not found/p\""
