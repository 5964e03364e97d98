# Writes a Debian root to a disk that boots by BIOS and by UEFI. It needs a mount namespace of its own, and no device.
#
#   debian.sh ROOT DISK plain|lvm KEY NETWORK_FILE
#   debian.sh ROOT DISK cloud-init KEY NETWORK_CONFIG
root=$1 disk=$2 layout=$3
work=$disk.work
mkdir "$work"
mount -t tmpfs tmpfs "$work"
cd "$work"
mkdir upper overlay new
mount -t overlay -o "lowerdir=$root,upperdir=upper,workdir=overlay" overlay new
cd new
touch disk
mount --bind "$disk" disk

printf 'Port 22\nPort 2222\n' >etc/ssh/sshd_config.d/ports.conf
echo debian >etc/hostname
echo '127.0.0.1 localhost debian' >etc/hosts
if [ "$layout" = cloud-init ]; then
    # As at a provider, the first boot creates the user `debian`, and has netplan configure networkd and resolved.
    seed=var/lib/cloud/seed/nocloud
    mkdir -p $seed
    printf 'instance-id: one\npublic-keys: ["%s"]\n' "$(echo "$4")" >$seed/meta-data
    echo "$5" >$seed/network-config
    printf '%s\n' '#cloud-config' 'disable_root: false' 'ssh_genkeytypes: [ed25519]' 'locale: false' \
        'growpart: {mode: "off"}' 'resize_rootfs: false' \
        'runcmd: [iptables -A INPUT -p tcp --dport 5432 -j DROP]' >$seed/user-data
    ln -sf ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf
else
    touch etc/cloud/cloud-init.disabled
    chroot . systemctl -q mask systemd-resolved
    chroot . useradd -m -p '*' admin
    echo 'admin ALL=(ALL) NOPASSWD: ALL' >etc/sudoers.d/admin
    for home in root home/admin; do
        mkdir -p $home/.ssh
        echo "$4" >$home/.ssh/authorized_keys
    done
    printf '[Match]\nType=ether\n%s\n' "$5" >etc/systemd/network/card.network
    rm -f etc/resolv.conf
    echo 'nameserver 192.168.77.53' >etc/resolv.conf
fi
chroot . systemctl -q enable systemd-networkd
# These only cost an emulated CPU time.
chroot . systemctl -q mask timers.target getty.target e2scrub_reap ldconfig systemd-journal-catalog-update lvm2-monitor

mkdir -p esp/efi/boot esp/grub extra/scripts/local-top
touch extra/scripts/local-top/ORDER
mv boot/vmlinuz-* esp/linux
mv boot/initrd.img-* esp/initrd
device=/dev/vda2 offset=129
if [ "$layout" = lvm ]; then
    # The first boot creates the volume around the filesystem, which is where LVM puts its first extent.
    device=/dev/mapper/system-root offset=130
    echo 'modprobe dm_mod; lvm vgchange -ay system || { lvm vgcreate system /dev/vda2 && lvm lvcreate -Zn -Wn -L 2g -n root system; }' \
        >extra/scripts/local-top/ORDER
fi
chroot . sh -ec 'cd extra; find . | cpio --quiet -o -H newc' >esp/extra
printf '%s\n' "linux /linux root=$device rw console=ttyS0 quiet no_timer_check cryptomgr.notests" \
    'initrd /initrd /extra' boot >esp/grub/grub.cfg
chroot . sh -ec '
    printf "1M,128M,ef,*\n129M,,83\n" | sfdisk -q --no-tell-kernel disk
    modules="part_msdos fat normal linux"
    grub-mkimage -O x86_64-efi -p /grub -o esp/efi/boot/bootx64.efi $modules
    grub-mkimage -O i386-pc -p "(hd0,msdos1)/grub" -o extra/core $modules biosdisk
    dd if=extra/core of=disk seek=1 conv=notrunc status=none
    dd if=usr/lib/grub/i386-pc/boot.img of=disk bs=440 count=1 conv=notrunc status=none
    mformat -i disk@@1M -T 262144 -h 64 -s 32
    mcopy -s -i disk@@1M esp/* ::'
umount disk
rm -r disk esp extra
mke2fs -qF -t ext4 -E offset=$((offset << 20)),nodiscard -d . "$disk" 2g
