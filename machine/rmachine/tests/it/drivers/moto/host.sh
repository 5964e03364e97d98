# An instance, in namespaces of its own: this computer's files below overlays in memory, Debian's sshd and sudo, and our
# supervisor in place of systemd. The argument is the instance's id; its key and user data are in the working directory.
here=$PWD
mount -t tmpfs -o mode=755 run /run
for dir in etc opt usr var; do
    mkdir -p /run/overlay/$dir/upper /run/overlay/$dir/work
    mount -t overlay -o lowerdir=/$dir,upperdir=/run/overlay/$dir/upper,workdir=/run/overlay/$dir/work overlay /$dir
done
rm -rf /usr/bin/docker /usr/local/bin/docker /usr/bin/systemctl /usr/bin/journalctl /etc/docker /etc/systemd/system /etc/sudoers /etc/cloud
mkdir -p /var/lib/docker /run/sshd /run/systemd/system /run/units/units /var/ubuntu/.ssh
# Containers need a file system that is not an overlay.
mount -t tmpfs docker /var/lib/docker
(cd "$REFERENCES" && cp -a --parents usr/sbin/sshd usr/bin/sudo usr/libexec/sudo usr/lib/*/libwrap.so* usr/lib/*/libnsl.so* /)
hostname ip-172-31-0-4
printf '127.0.0.1 localhost ip-172-31-0-4\n' > /run/hosts
printf 'nameserver 127.0.0.1\n' > /run/resolv.conf
for file in hosts resolv.conf; do rm -f /etc/$file; cp /run/$file /etc/$file; done

printf '%s\n' root:x:0:0::/var/root:/bin/sh sshd:x:900:900::/run/sshd:/bin/false ubuntu:x:1000:1000::/var/ubuntu:/bin/sh > /etc/passwd
printf '%s:*:1::::::\n' root sshd ubuntu > /etc/shadow
printf '%s\n' root:x:0: ubuntu:x:1000: > /etc/group
rm -f /etc/gshadow
printf '%s required pam_permit.so\n' auth account session > /etc/pam.d/sudo
printf 'Defaults secure_path=/usr/sbin:/usr/bin\nubuntu ALL=(ALL) NOPASSWD:ALL\n' > /etc/sudoers
cp "$1.pub" /var/ubuntu/.ssh/authorized_keys

enter=
if [ -d kube-tests ]; then
    kube-tests/lab/confine "rmtest-${here##*/}-$1"
    mkdir -p /var/lib/kubelet /run/units/run/units
    mount --bind /run/units/run/units /run/systemd/system
    mount -t tmpfs kubelet /var/lib/kubelet
    mount --make-rshared /
    enter=kube-tests/lab/enter
fi

gzip -cdf < "$1.data" > /run/user-data
printf '#!/bin/sh\ntouch /run/waited-for; until test -e /run/finished; do sleep 0.1; done\n' > /usr/bin/cloud-init
chmod +x /usr/bin/cloud-init
(sh /run/user-data || true; touch /run/finished) &

ssh-keygen -q -t ed25519 -N '' -f /run/host_key
ln -sf /run/host_key /etc/ssh/ssh_host_ed25519_key
/usr/sbin/sshd -f /dev/null -h /run/host_key -o PidFile=/run/sshd.pid
ln -s /run/units/units /etc/systemd/system
ln -s /run/units/run/units.sock /run/units.sock
rm -rf /var/log/journal
ln -s /run/units/log/journal /var/log/journal
for name in systemctl journalctl; do ln -s "$here/bin/hostos-units" /usr/bin/$name; done
exec $enter "$here/bin/hostos-units" --below /run/units
