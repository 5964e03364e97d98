# What operators' tools expect of a machine. Run as root by tests/it/programs.rs, after installer.sh.
fails() { if "$@" >output 2>&1; then return 1; fi; }

# Ansible
[ "$(cat /proc/1/comm)" = systemd ]
systemctl show docker >shown
fails grep LoadError shown
hostnamectl --pretty --static set-hostname web
[ "$(hostnamectl --pretty) $(hostname)" = 'web web' ]
usermod -G '' -L -d /home/moved -m app
groupmod -g 4000 app
[ "$(id -G app)" = 4000 ]
fails groupdel app
fails userdel core
userdel -r app
[ ! -e /home/moved ]

# A loader is supplied.
mkdir /opt/lib
mv ld-linux* libc.so.6 /opt/lib
./true

# The CA bundle
[ "$(grep -c BEGIN /etc/ssl/certs/ca-certificates.crt)" -gt 100 ]
printf '%s\n' '-----BEGIN CERTIFICATE-----' AAAA '-----END CERTIFICATE-----' >/usr/local/share/ca-certificates/corp.crt
update-ca-certificates | grep '^1 added'

# A log shipper
journalctl -q -n 0 --cursor-file cursor
for message in one two; do
    logger -t shipped $message
    for try in $(seq 50); do journalctl -t shipped | grep -q "$message\$" && break; sleep 0.2; done
    [ "$(journalctl -t shipped -o export --cursor-file cursor | grep ^MESSAGE)" = "MESSAGE=$message" ]
done

# Inventories
[ "$(lsblk -Jb /dev/disk/by-id/virtio-data | jq -c '.blockdevices[0] | [.size, .mountpoints]')" = '[67108864,["/var/mnt/data"]]' ]
networkctl status eth0 | grep 'State: routable'
systemd-detect-virt -qv
