# Creates a laptop's disk, kernel and ssh key in the current directory.
#   $1: a root of Debian 13   $2: the directory of our packages   $3: an archive of busybox
cp -a "$1" laptop
ssh-keygen -q -t ed25519 -N '' -f key
cp laptop/boot/vmlinuz-* kernel

chroot laptop useradd --uid 1000 --create-home --shell /bin/bash user
chroot laptop systemctl enable systemd-networkd
printf '[Match]\nType=ether\n[Network]\nAddress=192.168.77.15/24\n' >laptop/etc/systemd/network/wired.network
echo '127.0.0.1 localhost' >laptop/etc/hosts
echo kvm_amd >laptop/etc/modules-load.d/kvm.conf
for home in root home/user; do
    install -D key.pub laptop/$home/.ssh/authorized_keys
done

client=$(readlink -f "$(command -v docker-current)")
install -D -t laptop/usr/local/bin "$client"
install -D -t laptop/usr/local/lib/docker/cli-plugins "${client%/*}/cli-plugins/docker-compose"
cp "$2"/rmachine-*.tar.gz "$3" laptop/home/user
chown -R 1000:1000 laptop/home/user

mkfs.ext4 -q -d laptop disk.raw 12G
rm -r laptop
