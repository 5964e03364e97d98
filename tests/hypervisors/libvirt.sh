# The guest agent, providers' drives and templates.
ssh-keygen -q -t ed25519 -N '' -f key

guest() {
    timeout 120 ssh -q -i key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null "core@$address" "$@"
}

identity() {
    guest 'cat /etc/machine-id /etc/ssh/ssh_host_ed25519_key.pub && docker info --format "{{.ID}}"'
}

# nocloud NAME VENDOR_DATA
nocloud() {
    mkdir "$1"
    printf 'instance-id: %s\nlocal-hostname: %s\npublic-keys: [%s]\n' "$1" "$1" "$(<key.pub)" >"$1/meta-data"
    printf '#cloud-config\nruncmd: ["echo %s >>/var/commands"]\n' "$1" >"$1/user-data"
    echo "$2" >"$1/vendor-data"
    mkfs.ext4 -q -L cidata -d "$1" "$1.seed" 4M
}

# boot NAME DISK NUMBER: a computer with a new UUID and card, and the drive NAME.seed.
boot() {
    cat >"$1.xml" <<END
<domain type="qemu">
  <name>$1</name><memory unit="MiB">768</memory><os><type arch="x86_64">hvm</type></os><features><acpi/></features>
  <devices>
    <disk type="file"><driver type="qcow2" discard="unmap"/><source file="/work/$2"/><target dev="vda"/></disk>
    <disk type="file"><source file="/work/$1.seed"/><target dev="vdb"/><readonly/></disk>
    <interface type="network"><source network="lan"/><mac address="52:54:00:00:00:0$3"/><model type="virtio"/></interface>
    <serial type="file"><source path="/work/$1.log"/></serial>
    <channel type="unix"><target type="virtio" name="org.qemu.guest_agent.0"/></channel>
    <rng model="virtio"><backend model="builtin"/></rng>
  </devices>
</domain>
END
    virsh define "$1.xml"
    virsh start "$1"
    eventually grep -E '\] ready|failed:' "$1.log"
    grep '\] ready' "$1.log"
    eventually virsh domifaddr "$1" --source agent
    address=$(virsh domifaddr "$1" --source agent | grep -oP "52:54:00:00:00:0$3 +ipv4 +\K[0-9.]+")
}

echo "--- A provider's script is skipped"
nocloud builder $'#!/bin/sh\necho provider'
boot builder host.qcow2 1
grep 'vendor-data .* is skipped' builder.log
identity >builder.id

echo '--- The agent describes the machine, and sets its clock'
prints '^original$' virsh domhostname builder --source agent
prints 'os.id +: rmachine' virsh guestinfo builder
prints '/var +vda5 +ext4' virsh domfsinfo builder
virsh domfstrim builder
virsh domtime builder 4000000000
prints '^4000000' guest date +%s
virsh domtime builder --sync
(($(virsh domtime builder | tr -dc 0-9) < $(date +%s) + 60))

echo '--- A write waits for the thaw'
prints 'not where a writable disk' virsh domfsfreeze builder /nowhere
prints 'Froze 1 ' virsh domfsfreeze builder
guest 'echo kept >note' &
writer=$!
prints 'until the filesystems are thawed' virsh domfstrim builder
# The disk of a mounted filesystem is only clean while that is frozen. The state partition is the fifth.
qemu-img convert -U host.qcow2 frozen.raw
state=$(od -An -t u8 -j $((1024 + 4 * 128 + 32)) -N 8 frozen.raw)
dd if=frozen.raw of=state.raw skip=$((state)) count=65536 status=none
(dumpe2fs -h state.raw || true) | grep 'Filesystem features' | grep -v needs_recovery
sleep 5
kill -0 $writer
prints 'Thawed 1 ' virsh domfsthaw builder
wait $writer

echo '--- It becomes a template'
printf '[Service]\nExecStart=/bin/sleep 1d\n[Install]\nWantedBy=multi-user.target\n' |
    guest 'sudo tee /etc/systemd/system/own.service && sudo systemctl enable own && docker volume create kept'
prints 'add --yes' guest sudo hostos template
prints 'core/.ssh/authorized_keys.* may log in to every copy' guest sudo hostos template
guest sudo hostos template --yes
eventually prints 'shut off' virsh domstate builder
grep 'is a template now' builder.log
cp host.qcow2 copy.qcow2

echo "--- A copy takes its name and address from OpenStack's drive, and has the template's data"
mkdir -p copy/openstack/latest
echo '{"uuid": "2", "hostname": "copy"}' >copy/openstack/latest/meta_data.json
cat >copy/openstack/latest/network_data.json <<END
{"links": [{"id": "tap0", "type": "ovs", "mtu": 1450, "ethernet_mac_address": "52:54:00:00:00:02"}],
 "networks": [{"id": "network0", "link": "tap0", "type": "ipv4", "ip_address": "192.168.121.7", "netmask": "255.255.255.0",
               "routes": [{"network": "0.0.0.0", "netmask": "0.0.0.0", "gateway": "192.168.121.1"}]}]}
END
mkfs.ext4 -q -L config-2 -d copy copy.seed 4M
boot copy copy.qcow2 2
[[ $address == 192.168.121.7 ]]
prints 'default via 192.168.121.1' guest ip route
contents='echo $(hostname; cat note /var/commands; docker volume ls -q; systemctl is-active own)'
prints '^copy kept builder kept active$' guest "$contents"
identity >copy.id
virsh shutdown copy --mode agent
eventually prints 'shut off' virsh domstate copy

echo '--- With another UUID, card and instance-id, that disk is still the same machine'
nocloud moved ''
boot moved copy.qcow2 3
identity | cmp copy.id
prints '^copy kept builder kept active$' guest "$contents"
grep 'keeps its identity' moved.log
virsh destroy moved

echo '--- Another copy runs its own commands, although its vendor data cannot be written'
nocloud second $'#cloud-config\nwrite_files: [{path: /usr/bin/provider, content: x}]'
boot second host.qcow2 4
grep 'vendor-data .* is skipped' second.log
eventually prints '^second kept builder second kept active$' guest "$contents"
identity >second.id
# Comments aside, the three machines share none of their three ids.
(($(cut -d ' ' -f 1,2 {builder,copy,second}.id | sort -u | grep -c .) == 9))
