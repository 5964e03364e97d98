# Prints the facts that facts.rs reads, and changes nothing. Each line is @KEY and its fields, with tabs between them.
PATH=$PATH:/usr/sbin:/sbin
exec 2>/dev/null

fact() { printf @; printf '%s\t' "$@"; echo; }
file() { line=; read -r line <"$2"; fact "$1" "$line"; }

# The modules of a device and of its parents, up to the first on a PCI bus.
drivers() {
    cd -P "$1" || return
    path=$PWD
    case $path in
    */nvme-subsys*) printf 'nvme ' ;;
    */session[0-9]*) printf 'iscsi_tcp ' ;;
    esac
    while [ -n "$path" ]; do
        bus=
        cd -P "$path/subsystem" && bus=${PWD##*/}
        case $bus in pci | virtio | scsi | vmbus | xen | usb | mmc)
            if cd -P "$path/driver/module" || cd -P "$path/driver"; then printf '%s ' "${PWD##*/}"; fi ;;
        esac
        [ "$bus" = pci ] && break
        path=${path%/*}
    done
}

echo
fact system "$(uname -sm)"
fact name "$(. /etc/os-release && echo "$PRETTY_NAME")"
file uptime /proc/uptime
while read -r key kib rest; do
    case $key in MemTotal: | MemAvailable:) fact "$key" "$kib" ;; esac
done </proc/meminfo
if systemd-detect-virt -qc || { [ -d /proc/vz ] && [ ! -d /proc/bc ]; }; then fact container; fi
if grep -qw hypervisor /proc/cpuinfo || systemd-detect-virt -qv; then fact virtual; fi
file kexec-disabled /proc/sys/kernel/kexec_load_disabled
fact secure-boot "$(od -An -tu1 -j4 /sys/firmware/efi/efivars/SecureBoot-*)"
[ -d /run/systemd/system ] && fact systemd "$(systemctl --version | head -n 1)"

for device in /sys/class/block/*; do
    name=${device##*/}
    read -r number <"$device/dev" || continue
    fact block "$name" "$number"
    if [ -e "$device/partition" ]; then
        cd -P "$device" && cd .. && fact below "$name" "${PWD##*/}"
    elif [ -e "$device/device" ]; then
        case $name in sr* | fd*) continue ;; esac
        serial=
        read -r serial <"$device/serial"
        [ -n "$serial" ] || read -r serial <"$device/device/wwid"
        [ -n "$serial" ] || read -r serial <"$device/device/serial"
        read -r sectors <"$device/size"
        read -r sector_size <"$device/queue/logical_block_size"
        head=$(head -c $((2 * sector_size)) "/dev/$name" | sha256sum)
        fact disk "$name" "$sectors" "${head%% *}" "$(drivers "$device/device")" "$serial"
    fi
    for lower in "$device"/slaves/*; do
        [ -e "$lower" ] && fact below "$name" "${lower##*/}"
    done
done
for pool in /sys/fs/btrfs/*/devices; do
    cd "$pool" && fact pool *
done
while read -r id parent number root target rest; do
    source=${rest#* - * }
    case $source in /dev/*) fact mount "$target" "$number" "$(readlink -f "${source%% *}")" ;; esac
done </proc/self/mountinfo

for directory in /opt /var/lib /root; do
    df -Pk $directory | {
        read -r heading && read -r source size used free share mount || exit
        flags=
        while read -r source target type options rest; do
            [ "$target" = "$mount" ] && flags=$options
        done </proc/mounts
        fact directory $directory "$free" "$flags"
    }
done

for link in /sys/class/net/*; do
    [ -e "$link/device" ] && fact card "${link##*/}" "$(drivers "$link/device")"
done
for lease in /run/systemd/netif/leases/*; do
    [ -e "$lease" ] && fact client-id "${lease##*/}" "$(sed -n 's/^CLIENTID=//p' "$lease")"
done
fact links "$(ip -j -d address | tr -d '\n\t')"
for family in 4 6; do
    fact routes$family "$(ip -j -$family route | tr -d '\n\t')"
    ip -$family rule | while read -r priority rule; do fact rule "$rule"; done
done
for path in /etc/resolv.conf /run/systemd/resolve/resolv.conf /run/NetworkManager/no-stub-resolv.conf; do
    while read -r key value || [ -n "$key" ]; do
        case $key in nameserver | search) fact "$key" "$value" ;; esac
    done <$path
done
listing() { key=$1; shift; "$@" | head -n 20000 | while read -r line; do fact "$key" "$line"; done; }
for version in '' 6; do
    listing ip${version}tables ip${version}tables-save
    # This program would load the kernel's modules, so it runs only if they have a table.
    if grep -q . /proc/net/ip${version}_tables_names && ! ip${version}tables-save -V | grep -q legacy; then
        listing ip${version}tables-legacy ip${version}tables-legacy-save
    fi
done
listing nftables nft list ruleset
fact end
