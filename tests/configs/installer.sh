# What install scripts do to a machine. Run as root by tests/it/programs.rs, beside a dynamically linked `true`.
fails() { if "$@" >output 2>&1; then return 1; fi; }

[ "$POSIXLY_CORRECT" = y ]

# A data disk
disk=/dev/disk/by-id/virtio-data
mkfs.ext4 -q -L data $disk
mkdir /mnt/data
mount LABEL=data /mnt/data
[ "$(findmnt -rno FSTYPE,LABEL -T /mnt/data/lost+found)" = 'ext4 data' ]
fails mkfs.ext4 -F $disk
grep 'is in use' output
df -m /mnt/data | grep 1M-blocks

# A swap file
fallocate -l 16M /mnt/data/swap
chmod 600 /mnt/data/swap
mkswap /mnt/data/swap
swapon -p 7 /mnt/data/swap
swapon --show | grep 'data/swap file  16M .* 7$'
swapoff -a
[ -z "$(swapon --show)" ]
echo '/mnt/data/swap none swap sw 0 0' >>/etc/fstab
swapon -a
swapon -a
swapoff /mnt/data/swap

# Accounts
groupadd -r app
useradd -r -m -g app -s /bin/bash app
usermod -aG docker app
usermod -aG systemd-journal app
[ "$(su app -c 'id -Gn' | tr ' ' '\n' | sort | xargs)" = 'app docker systemd-journal' ]
[ "$(stat -c %U /home/app)" = app ]
[ "$(docker version --format '{{json .}}' | jq -r '.Server.Os')" = linux ]

# A service that answers on its socket
printf '[Socket]\nListenStream=127.0.0.1:8099\nAccept=yes\n' >/etc/systemd/system/web.socket
printf '[Service]\nStandardInput=socket\nExecStart=/bin/sh /tmp/web.sh\n' >/etc/systemd/system/web@.service
cat >web.sh <<'END'
while read -r line && [ ${#line} -gt 1 ]; do :; done
printf 'HTTP/1.0 200 OK\r\nContent-Length: 8\r\n\r\n{"a":1}\n'
END
systemctl daemon-reload
fails nc -z localhost 8099
fails bash -c ': >/dev/tcp/localhost/8099'
systemctl start web.socket
nc -z localhost 8099
[ "$(wget -qO- localhost:8099 | jq .a)" = 1 ]
[ "$(echo | nc localhost 8099 | tail -n 1)" = '{"a":1}' ]
[ "$(exec 3<>/dev/tcp/localhost/8099; echo >&3; tail -n 1 <&3)" = '{"a":1}' ]

# Mistakes are named.
fails systemctl restart nosuch
grep 'Unit nosuch.service not found' output
fails ./true
grep 'required file not found: the dynamic loader /lib64/ld-linux' output
fails systemd-run --wait -u dynamic /tmp/true
for try in $(seq 50); do journalctl -u dynamic | grep -q 'the dynamic loader' && break; sleep 0.2; done
journalctl -u dynamic | grep 'the dynamic loader'

# A restart is scheduled, replaced and cancelled.
shutdown -r +30
shutdown -r +20 again
systemctl is-active scheduled-shutdown.timer
shutdown -c
fails systemctl is-active scheduled-shutdown.timer
