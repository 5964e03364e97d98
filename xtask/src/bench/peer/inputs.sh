#!/bin/bash
# Creates the inputs of the benchmark in the current directory. Needs root.
#
#   inputs.sh CHECKOUT CACHE_OF_DEBIAN_ROOTS
set -euo pipefail
umask 022
readonly checkout=$1 cache=$2

debian_root() {
    "$checkout/tests/debian/build" "$cache" "$@"
}

# The peer's disk, and its root for the kernel and virtiofsd.
create_peer() {
    local root node
    root=$(debian_root peer systemd-sysv dbus udev kmod iptables openssh-server docker.io virtiofsd \
        linux-image-cloud-amd64 initramfs-tools zstd)
    ln -sr "$root" debian
    cp -a "$root" root
    chroot root systemctl --quiet enable systemd-networkd
    # A timer must not fire while the guest counts as idle.
    rm -r root/etc/systemd/system/timers.target.wants
    printf '%s\n' '[Match]' Driver=virtio_net '[Network]' Address=10.0.2.15/24 LinkLocalAddressing=no \
        >root/etc/systemd/network/wired.network
    # The second cards of three peers in a swarm.
    for node in 1 2 3; do
        printf '%s\n' '[Match]' "MACAddress=52:54:00:77:00:0$node" '[Network]' "Address=10.77.0.$node/24" LinkLocalAddressing=no \
            >"root/etc/systemd/network/swarm$node.network"
    done
    # With `-H tcp://`, dockerd would delay its start to show a warning.
    mkdir -p root/etc/systemd/system/docker.socket.d root/etc/docker
    printf '%s\n' '[Socket]' ListenStream=0.0.0.0:2375 >root/etc/systemd/system/docker.socket.d/tcp.conf
    echo '{"dns": ["10.0.2.15"]}' >root/etc/docker/daemon.json
    echo 'nameserver 10.0.2.15' >root/etc/resolv.conf
    echo '127.0.0.1 localhost peer' >root/etc/hosts
    echo peer >root/etc/hostname
    mkfs.ext4 -q -E lazy_itable_init=0 -d root debian.img 4G
    rm -r root
}

create_shop_image() {
    local root
    root=$(debian_root shop nginx postgresql-17 redis-server gunicorn python3-psycopg2 python3-redis \
        libllvm19- locales- perl- libjson-perl- iproute2-)
    tar --exclude={bitcode,gconv,'perl*',man,./var/cache,./var/lib/dpkg,'libapt*',redis-benchmark,redis-check-aof} \
        --numeric-owner -cf shop.tar -C "$root" .
}

# An emulated machine would need minutes to import these programs, so their /usr is a disk.
create_tools_and_projects() {
    local root
    root=$(debian_root peer-tools npm git python3-pytest postgresql-17 \
        libnode-dev- libllvm19- locales- perl- libjson-perl- liberror-perl- webpack- eslint-)
    mkfs.ext4 -q -O ^has_journal -d "$root/usr" tools.img 1G
    tar --exclude={'./usr/*','./var/*',./etc/ssl/certs} --numeric-owner -cf tools.tar -C "$root" .
    mkdir projects
    unshare --mount --net --ipc --pid --fork --kill-child bash -ec '
        mount --bind projects "$0/mnt"
        mount -t proc -o ro proc "$0/proc"
        mount -t tmpfs tmpfs "$0/tmp"
        mount -t tmpfs -o mode=755 tmpfs "$0/dev"
        mkdir -m 1777 "$0/dev/shm"
        for device in null urandom; do
            touch "$0/dev/$device"
            mount --bind "/dev/$device" "$0/dev/$device"
        done
        exec env -i PATH=/usr/sbin:/usr/bin chroot "$0" bash -c "$1; create_projects"' \
        "$root" "$(<"$checkout/xtask/src/bench/peer/projects.sh")"
}

tar -chf busybox.tar -C /bin busybox
create_tools_and_projects
create_shop_image
create_peer
