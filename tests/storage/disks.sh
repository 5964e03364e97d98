# The config has mounted the XFS disk and the new mirror, and written a file to each.
test "$(cat /mnt/xfs/file /mnt/mirror/file)" = xfsmirror
grep 'active raid1' /proc/mdstat
grep '^ARRAY /dev/md/mirror ' /etc/mdadm.conf
# One of two devices is named, and no type.
mkdir /mnt/btrfs; mount LABEL=old-btrfs /mnt/btrfs; echo btrfs >/mnt/btrfs/file; umount /mnt/btrfs
docker volume create -o type=btrfs -o device=/dev/disk/by-label/old-btrfs disk
test "$(docker run --rm --network none -v disk:/d tools cat /d/file)" = btrfs
