# Starts libvirt with the network `lan`, and defines what the stories share.
set -eEuo pipefail
trap 'echo "${BASH_SOURCE[0]}:$LINENO failed: $BASH_COMMAND" >&2' ERR
trap '(($? == 0)) || tail -n 30 /work/*.log' EXIT
cd /work

eventually() {
    local end=$((SECONDS + 300))
    until "$@" >attempt.log 2>&1; do
        ((SECONDS < end)) || { echo "timed out: $*" >&2; return 1; }
        sleep 2
    done
}

# prints PATTERN COMMAND...
prints() {
    local output
    output=$("${@:2}" 2>&1) || true
    echo "$output"
    grep -qE -- "$1" <<<"$output" || { echo "expected $1 from: ${*:2}" >&2; return 1; }
}

ip link set lo up
hostname hypervisor
echo '127.0.0.1 localhost hypervisor' >/etc/hosts
cat >/etc/libvirt/qemu.conf <<END
user = "root"
group = "root"
security_driver = "none"
remember_owner = 0
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
END
printf 'auth_unix_%s = "none"\n' ro rw >/etc/libvirt/libvirtd.conf
libvirtd >libvirtd.log 2>&1 &
eventually virsh list
cat >lan.xml <<END
<network>
  <name>lan</name><forward mode="open"/><bridge name="lan" stp="off"/>
  <ip address="192.168.121.1" netmask="255.255.255.0"><dhcp><range start="192.168.121.100" end="192.168.121.199"/></dhcp></ip>
</network>
END
virsh net-define lan.xml
virsh net-start lan
