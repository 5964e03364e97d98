# Writes the disk and restarts, whether or not the workstation stays connected. The argument is the release's directory.
# It runs in a directory with the config, and with the link `disk`.
mkdir under-way || exit
[ -e first-sector ] || head -c 512 disk >first-sector
# A reset in the middle would leave nothing to boot.
printf V >/dev/watchdog0
if hostos install "$(readlink disk)" --wipe --release "$1" --ignition config.ign 2>log; then
    echo written >result
    (sleep 2; systemctl reboot) &
    exit
fi
# The installation begins with that sector.
if head -c 512 disk | cmp -s - first-sector; then
    echo untouched >result
    echo >/dev/watchdog0
else
    echo damaged >result
fi
rmdir under-way
