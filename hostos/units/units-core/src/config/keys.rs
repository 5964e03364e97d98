//! Classifies the keys of unit files as implemented, accepted without effect, or ignored with a warning.
//!
//! `docs/reference/units.md` is generated from these tables. A key that is not in any table is also unknown to
//! systemd 252.

use unit_file::UnitFile;

use super::conditions;
use super::confinement::Confinement;
use super::exec::{ExecConfig, LogRate};
use super::general::{InstallConfig, LEGACY_KEYS, UnitConfig};
use super::isolation::Isolation;
use super::kill::KillConfig;
use super::mounts::{MountConfig, SwapConfig};
use super::resources::Resources;
use super::sandbox::Sandbox;
use super::service::ServiceConfig;
use super::triggers::{PathConfig, SocketConfig, TimerConfig};

/// A group of keys, divided by level of support. Each string holds key names separated by spaces.
pub(crate) struct Keys {
    /// The implemented keys, taken from the directive tables that parse this group.
    pub(crate) works: &'static [&'static str],
    /// The keys that are accepted without effect, because they are informational or describe what this supervisor
    /// always does.
    pub(crate) implied: &'static str,
    /// The keys that systemd 252 supports and this supervisor does not. They are ignored with a warning, unless
    /// `isolation` rejects the unit.
    pub(crate) unsupported: &'static str,
}

/// The level of support for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Support {
    Works,
    Implied,
    Unsupported,
    Unknown,
}

impl Keys {
    fn support(&self, key: &str) -> Support {
        let has = |list: &str| list.split_ascii_whitespace().any(|known| known == key);
        if self.works.iter().any(|list| has(list)) {
            Support::Works
        } else if has(self.implied) {
            Support::Implied
        } else if has(self.unsupported) {
            Support::Unsupported
        } else {
            Support::Unknown
        }
    }
}

const UNIT: Keys = Keys {
    works: &[UnitConfig::KEYS, conditions::KEYS],
    implied: "SourcePath CollectMode",
    unsupported: "JoinsNamespaceOf JobTimeoutAction JobTimeoutRebootArgument FailureActionExitStatus \
                  SuccessActionExitStatus RebootArgument ConditionCPUFeature ConditionCPUPressure \
                  ConditionCredential ConditionFirmware ConditionIOPressure ConditionMemoryPressure \
                  ConditionPathIsEncrypted AssertCPUFeature AssertCPUPressure AssertCredential AssertIOPressure \
                  AssertMemoryPressure AssertPathIsEncrypted",
};

const INSTALL: Keys = Keys { works: &[InstallConfig::KEYS], implied: "", unsupported: "" };

const SERVICE: Keys = Keys {
    works: &[ServiceConfig::KEYS, LEGACY_KEYS],
    implied: "BusName",
    unsupported: "ExitType FileDescriptorStoreMax RebootArgument RootDirectoryStartOnly \
                  RuntimeRandomizedExtraSec TimeoutAbortSec TimeoutStartFailureMode TimeoutStopFailureMode \
                  USBFunctionDescriptors USBFunctionStrings",
};

const KILL: Keys = Keys { works: &[KillConfig::KEYS], implied: "", unsupported: "" };

const RESOURCES: Keys = Keys {
    works: &[Resources::KEYS],
    implied: "CPUAccounting MemoryAccounting TasksAccounting IOAccounting BlockIOAccounting",
    unsupported: "BPFProgram BlockIODeviceWeight BlockIOReadBandwidth BlockIOWriteBandwidth CPUQuotaPeriodSec \
                  DefaultMemoryLow DefaultMemoryMin DeviceAllow DevicePolicy DisableControllers \
                  IODeviceLatencyTargetSec IODeviceWeight IOReadBandwidthMax IOReadIOPSMax IOWriteBandwidthMax \
                  IOWriteIOPSMax IPAccounting IPAddressAllow IPAddressDeny IPEgressFilterPath IPIngressFilterPath \
                  ManagedOOMMemoryPressure ManagedOOMMemoryPressureLimit ManagedOOMPreference ManagedOOMSwap \
                  RestrictNetworkInterfaces SocketBindAllow SocketBindDeny StartupAllowedCPUs \
                  StartupAllowedMemoryNodes StartupBlockIOWeight StartupCPUShares StartupCPUWeight StartupIOWeight",
};

const EXEC: Keys = Keys {
    works: &[ExecConfig::KEYS, Sandbox::KEYS, Isolation::KEYS, Confinement::KEYS, LogRate::KEYS],
    implied: "",
    unsupported: "AppArmorProfile CoredumpFilter ExtensionDirectories ExtensionImages \
                  KeyringMode LoadCredentialEncrypted LogExtraFields LogNamespace \
                  MountFlags MountImages NUMAMask NUMAPolicy \
                  PAMName Personality PrivateUsers RemoveIPC \
                  RestrictFileSystems RootHash RootHashSignature RootImage RootImageOptions RootVerity \
                  SELinuxContext SecureBits SetCredentialEncrypted SmackProcessLabel StandardInputData \
                  SyslogFacility SystemCallLog TTYColumns TTYReset TTYRows TTYVHangup TTYVTDisallocate \
                  TimeoutCleanSec TimerSlackNSec UtmpIdentifier UtmpMode",
};

const SOCKET: Keys = Keys {
    works: &[SocketConfig::KEYS],
    implied: "",
    unsupported: "DeferAcceptSec ExecStartPost ExecStartPre ExecStopPost ExecStopPre FlushPending IPTOS IPTTL \
                  KeepAliveIntervalSec KeepAliveProbes KeepAliveTimeSec ListenMessageQueue ListenNetlink \
                  ListenSpecial ListenUSBFunction Mark MaxConnections MaxConnectionsPerSource \
                  MessageQueueMaxMessages MessageQueueMessageSize PassPacketInfo PassSecurity PipeSize Priority \
                  SELinuxContextFromNet SmackLabel SmackLabelIPIn SmackLabelIPOut SocketProtocol TCPCongestion \
                  TimeoutSec Timestamping Transparent TriggerLimitBurst TriggerLimitIntervalSec Writable",
};

const TIMER: Keys = Keys {
    works: &[TimerConfig::KEYS],
    implied: "AccuracySec",
    unsupported: "FixedRandomDelay OnClockChange OnTimezoneChange WakeSystem",
};

const PATH: Keys = Keys {
    works: &[PathConfig::KEYS],
    implied: "",
    unsupported: "DirectoryMode TriggerLimitBurst TriggerLimitIntervalSec",
};

const MOUNT: Keys =
    Keys { works: &[MountConfig::KEYS], implied: "SloppyOptions", unsupported: "ForceUnmount ReadWriteOnly" };

const SWAP: Keys = Keys { works: &[SwapConfig::KEYS], implied: "", unsupported: "" };

/// The keys of automount units. They need no warnings, because the whole unit is rejected with an error.
const AUTOMOUNT: Keys =
    Keys { works: &[], implied: "Where DirectoryMode TimeoutIdleSec ExtraOptions", unsupported: "" };

const SCOPE: Keys = Keys {
    works: &[],
    implied: "",
    unsupported: "OOMPolicy RuntimeMaxSec RuntimeRandomizedExtraSec TimeoutStopSec",
};

/// Whether a shared group of keys has an effect in a section. Outside `[Service]`, this supervisor ignores some groups
/// that systemd supports.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shared {
    Obeyed,
    Ignored,
}

/// The name of a section, the section's own keys, and the groups of keys that it shares with other sections.
type Section = (&'static str, &'static Keys, &'static [(&'static Keys, Shared)]);

const SECTIONS: &[Section] = &[
    ("Unit", &UNIT, &[]),
    ("Install", &INSTALL, &[]),
    ("Service", &SERVICE, &[(&EXEC, Shared::Obeyed), (&KILL, Shared::Obeyed), (&RESOURCES, Shared::Obeyed)]),
    ("Socket", &SOCKET, &IGNORED),
    ("Timer", &TIMER, &[]),
    ("Path", &PATH, &[]),
    ("Mount", &MOUNT, &IGNORED),
    ("Swap", &SWAP, &IGNORED),
    ("Automount", &AUTOMOUNT, &[]),
    ("Slice", &NOTHING, &[(&RESOURCES, Shared::Obeyed)]),
    ("Scope", &SCOPE, &[(&KILL, Shared::Ignored), (&RESOURCES, Shared::Ignored)]),
];

const NOTHING: Keys = Keys { works: &[], implied: "", unsupported: "" };

const IGNORED: [(&Keys, Shared); 3] =
    [(&EXEC, Shared::Ignored), (&KILL, Shared::Ignored), (&RESOURCES, Shared::Ignored)];

/// Returns the level of support for a key, or `None` if the section is unknown.
pub(crate) fn support(section: &str, key: &str) -> Option<Support> {
    let (_, own, shared) = SECTIONS.iter().find(|(name, ..)| *name == section)?;
    let found = own.support(key);
    if found != Support::Unknown {
        return Some(found);
    }
    let others = shared.iter().map(|(keys, how)| match keys.support(key) {
        Support::Works if *how == Shared::Ignored => Support::Unsupported,
        found => found,
    });
    Some(others.into_iter().find(|found| *found != Support::Unknown).unwrap_or(Support::Unknown))
}

/// Returns a warning for every assignment that has no effect. `place` formats the location of an assignment.
pub(crate) fn ignored(file: &UnitFile, place: &dyn Fn(usize) -> String) -> Vec<String> {
    let mut found = Vec::new();
    let mut sections: Vec<&str> = Vec::new();
    for (index, assignment) in file.assignments.iter().enumerate() {
        let section = assignment.section.as_str();
        let key = assignment.key.as_str();
        // Names with this prefix are for other programs.
        if section.starts_with("X-") || key.starts_with("X-") {
            continue;
        }
        match support(section, key) {
            Some(Support::Works | Support::Implied) => {}
            Some(Support::Unsupported) => found
                .push(format!("{}: {key}= in section '{section}' is not supported, ignoring", place(index))),
            Some(Support::Unknown) => found
                .push(format!("{}: Unknown key name '{key}' in section '{section}', ignoring", place(index))),
            None if sections.contains(&section) => {}
            None => {
                sections.push(section);
                found.push(format!("{}: Unknown section '{section}', ignoring", place(index)));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All keys of systemd 252 are in the tables, and nothing else is.
    #[test]
    fn every_key_of_systemd_is_classified() {
        let known = unit_file::SYSTEMD_KEYS.lines().filter(|line| !line.starts_with('#'));
        let mut total = 0;
        for (section, keys) in known.map(|line| line.split_once(": ").expect("a section and its keys")) {
            let missing: Vec<_> = keys
                .split(' ')
                .filter(|key| matches!(support(section, key), None | Some(Support::Unknown)))
                .collect();
            assert!(missing.is_empty(), "[{section}] {missing:?}");
            let (_, own, _) = SECTIONS.iter().find(|(name, ..)| *name == section).expect("classified above");
            for key in own
                .works
                .iter()
                .chain([&own.implied, &own.unsupported])
                .flat_map(|list| list.split_whitespace())
            {
                assert!(keys.split(' ').any(|known| known == key), "[{section}] has no {key}=");
            }
            total += keys.split(' ').count();
        }
        assert!(total > 900, "{total}");
    }

    /// Every key that is listed as working must appear in the parsing code.
    #[test]
    fn keys_that_work_are_read() {
        let code = concat!(
            include_str!("confinement.rs"),
            include_str!("credentials.rs"),
            include_str!("exec.rs"),
            include_str!("general.rs"),
            include_str!("isolation.rs"),
            include_str!("kill.rs"),
            include_str!("resources.rs"),
            include_str!("sandbox.rs"),
            include_str!("service.rs"),
            include_str!("triggers.rs"),
            include_str!("mounts.rs"),
        );
        let conditions = include_str!("conditions.rs");
        for (section, own, shared) in SECTIONS {
            let groups = shared.iter().filter(|(_, how)| *how == Shared::Obeyed).map(|(keys, _)| *keys);
            for key in std::iter::once(*own)
                .chain(groups)
                .flat_map(|keys| keys.works)
                .flat_map(|list| list.split_whitespace())
            {
                let mut lists = shared.iter().map(|(keys, _)| keys.unsupported).chain([own.unsupported]);
                assert!(
                    !lists.any(|list| list.split(' ').any(|other| other == key)),
                    "{key}= is still unsupported"
                );
                let condition = key.strip_prefix("Condition").or_else(|| key.strip_prefix("Assert"));
                let read = match condition {
                    Some(kind) => conditions.contains(&format!("    {kind},\n")),
                    // The code derives a key such as `StateDirectoryMode` from `StateDirectory`, so search for the
                    // shorter name.
                    None => {
                        let key = key.strip_suffix("DirectoryMode").map_or(key.to_owned(), |kind| {
                            if kind.is_empty() { key.to_owned() } else { format!("{kind}Directory") }
                        });
                        code.contains(&format!("\"{key}\""))
                    }
                };
                assert!(read, "[{section}] {key}= is read nowhere");
            }
        }
    }

    #[test]
    fn what_has_no_effect_is_named_with_its_place() {
        let text = "[Unit]\nX-Own=1\nFoo=1\n[Service]\nExecStart=/bin/true\nDevicePolicy=closed\n\
                    MemoryAccounting=yes\n[Odd]\nA=1\nB=2\n[X-Fleet]\nGlobal=true\n";
        let file = UnitFile::parse(text).expect("a unit file");
        let place = |index: usize| format!("/a.service:{}", file.assignments[index].line);
        assert_eq!(
            ignored(&file, &place),
            [
                "/a.service:3: Unknown key name 'Foo' in section 'Unit', ignoring",
                "/a.service:6: DevicePolicy= in section 'Service' is not supported, ignoring",
                "/a.service:9: Unknown section 'Odd', ignoring",
            ]
        );
    }

    /// Checks the tables in `docs/reference/units.md`. `UPDATE_GOLDEN=1` regenerates them.
    #[test]
    fn the_reference_page_has_these_tables() {
        const START: &str = "<!-- tables: generated by the tests of units-core -->\n";
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/units.md");
        let page = std::fs::read_to_string(path).expect("docs/reference/units.md");
        let (before, _) = page.split_once(START).expect("a place for the tables");
        let expected = format!("{before}{START}{}", tables());
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            return std::fs::write(path, expected).expect("docs/reference/units.md is written");
        }
        assert!(
            page == expected,
            "docs/reference/units.md is out of date: run this test with UPDATE_GOLDEN=1"
        );
    }

    fn tables() -> String {
        let mut text = String::new();
        let groups: [(&str, &Keys); 13] = [
            ("`[Unit]`", &UNIT),
            ("`[Install]`", &INSTALL),
            ("`[Service]`", &SERVICE),
            ("`[Service]`: how processes run", &EXEC),
            ("`[Service]`: how processes are stopped", &KILL),
            ("`[Service]` and `[Slice]`: limits of the cgroup", &RESOURCES),
            ("`[Socket]`", &SOCKET),
            ("`[Timer]`", &TIMER),
            ("`[Path]`", &PATH),
            ("`[Mount]`", &MOUNT),
            ("`[Swap]`", &SWAP),
            ("`[Automount]`", &AUTOMOUNT),
            ("`[Scope]`", &SCOPE),
        ];
        for (title, keys) in groups {
            text.push_str(&format!("\n### {title}\n\n| | keys |\n| --- | --- |\n"));
            let is_refused =
                |key: &&str| crate::config::isolation::REFUSED.split(' ').any(|known| known == *key);
            let (refused, ignored): (Vec<_>, Vec<_>) =
                keys.unsupported.split_whitespace().partition(is_refused);
            for (name, list) in [
                ("works", keys.works.join(" ").as_str()),
                ("accepted, nothing to do", keys.implied),
                ("ignored with a warning", ignored.join(" ").as_str()),
                ("[the unit does not start](#isolation-that-is-missing)", refused.join(" ").as_str()),
            ] {
                let mut names: Vec<_> = list.split_whitespace().map(|key| format!("`{key}=`")).collect();
                names.sort();
                names.dedup();
                if !names.is_empty() {
                    text.push_str(&format!("| {name} | {} |\n", names.join(" ")));
                }
            }
        }
        text
    }
}
