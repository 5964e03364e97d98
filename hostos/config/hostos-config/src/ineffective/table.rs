//! Well-known paths and units of Flatcar, Fedora CoreOS and other systems. `*` also matches a slash.

const FIREWALL: &str = "these rules protect nothing; the firewall is /var/lib/iptables/rules-save and \
                        /var/lib/ip6tables/rules-save, with iptables-restore.service and ip6tables-restore.service";
const NO_CONSOLE: &str = "the console has no settings, and a US keyboard layout";
const NO_PODMAN: &str = "the machine has no Podman; run containers with docker from a service";
const TIME: &str = "time servers are set in /etc/systemd/timesyncd.conf";
const UPDATES: &str = "updates are configured in /etc/rmachine/update.conf";
const NETWORK: &str = "the network is configured by .network and .netdev files in /etc/systemd/network";
const RESOLVER: &str = "there is no local resolver; set DNS= in a .network file";

/// Path patterns, each with the reason why such a file has no effect. The first match wins. An empty reason marks a
/// supported file.
pub(super) const PATHS: &[(&str, &str)] = &[
    (
        "/etc/ssh/sshd_config.d/*.conf /etc/tmpfiles.d/*.conf /etc/sysctl.d/*.conf /etc/modules-load.d/*.conf \
         /etc/modprobe.d/*.conf /etc/ssh/ssh_host_ed25519_key /etc/ssh/ssh_host_ed25519_key.pub /etc/profile.d/*.sh",
        "",
    ),
    (
        "/etc/ssh/sshd_config.d/* /etc/tmpfiles.d/* /etc/sysctl.d/* /etc/modules-load.d/* /etc/modprobe.d/*",
        "only names that end in .conf are read",
    ),
    ("/etc/profile.d/*", "only names that end in .sh are read"),
    ("/etc/ssh/ssh_host_*", "the only host key is /etc/ssh/ssh_host_ed25519_key, without a certificate"),
    ("/etc/ssh/sshrc */.ssh/rc */.ssh/environment", "sshd does not read it"),
    (
        "/var/lib/iptables/* /var/lib/ip6tables/* /var/lib/nftables/* /etc/iptables/* /etc/sysconfig/iptables* \
         /etc/sysconfig/ip6tables* /etc/sysconfig/nftables.conf /etc/nftables.conf /etc/nftables/* /etc/firewalld/* \
         /etc/ufw/*",
        FIREWALL,
    ),
    (
        "/etc/hosts.allow /etc/hosts.deny /etc/nologin /etc/security/access.conf /etc/fail2ban/*",
        "restrict logins with AllowUsers or Match in /etc/ssh/sshd_config.d",
    ),
    ("/etc/security/limits.*", "there is no PAM; set LimitNOFILE= and the like in a unit"),
    ("/etc/pam.d/* /etc/security/* /etc/sssd/* /etc/krb5.conf", "there is no PAM, and accounts are local"),
    ("/etc/polkit-1/* /etc/dbus-1/*", "there is no D-Bus or polkit; use /etc/sudoers.d"),
    ("/etc/selinux/* /etc/apparmor.d/* /etc/audit/*", "the machine has no SELinux, AppArmor or auditd"),
    (
        "/etc/crypttab /etc/mdadm.conf /etc/lvm/* /etc/multipath* /etc/iscsi/*",
        "such block devices are not supported",
    ),
    ("/etc/wireguard/*", "there is no wg-quick; run it in a container"),
    (
        "/etc/systemd/network/*.link",
        "links keep the kernel's names, with systemd's as alternative ones; set MTUBytes= in a .network file",
    ),
    (
        "/etc/NetworkManager/* /etc/sysconfig/network-scripts/* /etc/netplan/* /etc/network/* /etc/nmstate/*",
        NETWORK,
    ),
    ("/etc/systemd/networkd.conf*", NETWORK),
    ("/etc/systemd/resolved.conf* /etc/dnsmasq*", RESOLVER),
    ("/etc/containers/* */.config/containers/*", NO_PODMAN),
    ("/etc/containerd/* /etc/crio/*", "the engine is configured in /etc/docker/daemon.json"),
    ("/etc/systemd/zram-generator.conf*", "there is no zram; use a .swap unit"),
    ("/etc/systemd/journal-upload.conf* /etc/rsyslog*", "ship the journal with `journalctl -f -o json`"),
    ("/etc/systemd/system.conf /etc/systemd/system.conf.d/*.conf", ""),
    ("/etc/systemd/system.conf*", "only names that end in .conf are read"),
    ("/etc/systemd/logind.conf* /etc/vconsole.conf /etc/issue.d/* /etc/securetty", NO_CONSOLE),
    ("/etc/motd.d/*", "logins show no message of the day; print it from /etc/profile.d"),
    (
        "/etc/systemd/user/* */.config/systemd/user/* /var/lib/systemd/linger/*",
        "there are no user units; use User=",
    ),
    (
        "/etc/systemd/coredump.conf* /etc/systemd/oomd.conf* /etc/systemd/sleep.conf* /etc/systemd/nspawn/* \
         /etc/systemd/system-generators/* /etc/binfmt.d/* /etc/repart.d/* /etc/kdump.conf /etc/logrotate.*",
        "the program that reads it is not on the machine",
    ),
    ("/etc/environment.d/* /etc/locale.conf", "set variables in /etc/environment"),
    ("/etc/sysusers.d/*", "declare accounts in the section passwd"),
    ("/etc/udev/*", "there are no udev rules; /dev/disk has the usual links"),
    ("/etc/crontab /etc/cron.* /var/spool/cron/*", "there is no cron; use a .timer unit"),
    ("/etc/rc.local /etc/init.d/* /etc/cloud/*", "it is not run; use a service"),
    ("/etc/chrony* /etc/ntp.conf", TIME),
    (
        "/etc/flatcar/update.conf /etc/coreos/update.conf /etc/zincati/* /etc/rpm-ostreed.conf /etc/sysupdate*",
        UPDATES,
    ),
    (
        "/etc/extensions/* /var/lib/extensions/* /etc/flatcar/enabled-sysext.conf /etc/yum.repos.d/*",
        "there are no system extensions or packages; put static programs into /opt/bin",
    ),
    ("/etc/default/grub /boot/grub* /oem/grub.cfg /usr/share/oem/grub.cfg", "use kernelArguments"),
];

/// The units of the image and of the supervisor. A test compares this list with the image's recipes.
pub(super) const UNITS: &str = "*.target *.slice *.device -.mount init.scope directories.service docker.service \
     afterburn.service coreos-metadata.service coreos-metadata-hostname.service coreos-metadata-sshkeys@*.service \
     getty@*.service serial-getty@*.service docker.socket systemd-networkd-wait-online.service \
     etcd.service etcd2.service fleet.service hostos-install.service hostos-update.service kv.service sshd.service \
     iptables-restore.service ip6tables-restore.service systemd-networkd.service \
     proc-sys-fs-binfmt_misc.mount qemu-guest-agent.service ssh-agent-relay.service ssh-agent-relay.socket \
     sshd.socket sudo.service sudo.socket systemd-fsck@*.service systemd-sysctl.service \
     systemd-tmpfiles-clean.service systemd-tmpfiles-clean.timer systemd-tmpfiles-setup.service";

/// Units that exist only on other distributions, each with advice on what to do instead.
pub(super) const MISSING_UNITS: &[(&str, &str)] = &[
    ("iptables* ip6tables* nftables.service firewalld.service", FIREWALL),
    ("podman*", NO_PODMAN),
    ("containerd.service", "the engine is docker.service alone"),
    ("chronyd.service ntpd.service systemd-timesyncd.service", TIME),
    ("update-engine.service locksmithd.service zincati.service rpm-ostree*", UPDATES),
    ("systemd-networkd* NetworkManager*", NETWORK),
    ("systemd-resolved.service", RESOLVER),
];

/// Programs that exist only on other distributions, each with advice on what to do instead.
pub(super) const MISSING_PROGRAMS: &[(&str, &str)] = &[
    ("podman", NO_PODMAN),
    ("rkt ctr containerd", "run containers with docker"),
    (
        "rpm-ostree ostree dnf yum apt apt-get systemd-sysext",
        "there are no packages; put static programs into /opt/bin",
    ),
    ("nmcli", NETWORK),
    ("update_engine_client locksmithctl", UPDATES),
    ("setenforce setsebool semanage restorecon chcon", "the machine has no SELinux"),
];

/// Labels on the boot disks of Flatcar and Fedora CoreOS.
pub(super) const MISSING_PARTITIONS: &str = "OEM OEM-CONFIG ROOT USR-A USR-B EFI-SYSTEM root boot";
