//! The settings that all nodes of a cluster share, and the secrets that only its managers hold.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::layout::Program;
use crate::{Range, Version};

/// The format version of [`Settings`] and of kubed's directory. Data with a higher version is rejected.
pub const FORMAT: u32 = 3;
/// The oldest format of settings with encryption.
const ENCRYPTED_FORMAT: u32 = 2;

/// The settings of a cluster's Kubernetes. They hold no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Settings {
    /// The oldest [`FORMAT`] that can express all of these settings.
    pub format: u32,
    /// The serial number, which is larger in newer settings. `kubed install` assigns it; callers leave it 0.
    #[serde(default)]
    pub serial: u64,
    /// The cluster's name.
    pub cluster: String,
    /// The version that all programs are to run. See [`Self::set_version`].
    pub version: Version,
    /// The address range of pods, from which each node gets a /24.
    pub pod_range: Range,
    /// The addresses of Services.
    pub service_range: Range,
    /// The implementation of the pod network.
    pub network: Network,
    /// Whether to tunnel pods' packets even between nodes of one subnet. Clouds need this, because a cloud's network
    /// drops packets whose addresses the provider did not assign.
    #[serde(default)]
    pub always_tunnel: bool,
    /// Whether the pod network is encrypted. See [`Self::set_encrypted`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) encrypted: bool,
    /// Further names and addresses under which clients reach the API servers. Loopback, and each manager's own names and
    /// addresses, are always included.
    #[serde(default)]
    pub api_names: Vec<String>,
    /// Additional flags such as `--v=2`, by program name. They are appended after the flags that kubed sets.
    #[serde(default)]
    pub flags: BTreeMap<String, Vec<String>>,
    /// The lifetime of the certificates of programs and nodes. The default is 90 days.
    #[serde(default)]
    pub certificate_seconds: Option<u32>,
}

/// An implementation of the pod network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Network {
    /// The engine's bridge and kubed's routes.
    Builtin,
    /// CNI plugins that the user installs.
    Cni,
}

impl Settings {
    /// Returns the default settings.
    #[must_use]
    pub fn new(cluster: &str, version: Version) -> Self {
        Self {
            format: version.format(),
            serial: 0,
            cluster: cluster.to_owned(),
            version,
            pod_range: Range { address: Ipv4Addr::new(10, 244, 0, 0), prefix: 16 },
            service_range: Range { address: Ipv4Addr::new(10, 96, 0, 0), prefix: 16 },
            network: Network::Builtin,
            always_tunnel: false,
            encrypted: false,
            api_names: Vec::new(),
            flags: BTreeMap::new(),
            certificate_seconds: None,
        }
    }

    /// Whether pods' packets between nodes go through WireGuard.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    /// Turns encryption of the pod network on or off. Turning it on also raises the format version, so that releases
    /// without encryption support reject the settings.
    pub fn set_encrypted(&mut self, encrypted: bool) {
        self.encrypted = encrypted;
        self.update_format();
    }

    /// Changes the version of Kubernetes. A version that needs other flags also raises the format version, so that
    /// releases that would pass the old flags reject the settings, and keep running the previous version.
    pub fn set_version(&mut self, version: Version) {
        self.version = version;
        self.update_format();
    }

    fn update_format(&mut self) {
        let of_version = self.version.format();
        self.format = if self.encrypted { of_version.max(ENCRYPTED_FORMAT) } else { of_version };
    }

    /// The address of the Service `kubernetes`.
    #[must_use]
    pub fn api_service_address(&self) -> Ipv4Addr {
        self.service_range.nth(1)
    }

    /// The address of the Service `kube-dns`.
    #[must_use]
    pub fn dns_address(&self) -> Ipv4Addr {
        self.service_range.nth(10)
    }

    /// Checks that a cluster can run with these settings.
    ///
    /// # Errors
    /// Fails if a setting is invalid. The message names the first invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let pods = self.pod_range;
        let services = self.service_range;
        if self.format > FORMAT {
            let format = self.format;
            return Err(format!(
                "the settings have format {format}, which needs a newer release on this machine"
            ));
        }
        self.version.check_supported()?;
        if self.encrypted && self.network == Network::Cni {
            return Err(
                "only the built-in network can be encrypted; with CNI, turn it on in the plugin".into()
            );
        }
        if !(8..=24).contains(&pods.prefix) {
            return Err(format!("the pod range {pods} must be between /8 and /24"));
        }
        if !(12..=27).contains(&services.prefix) {
            return Err(format!("the Service range {services} must be between /12 and /27"));
        }
        if pods.overlaps(services) {
            return Err(format!("the pod range {pods} overlaps the Service range {services}"));
        }
        if self.certificate_seconds.is_some_and(|seconds| seconds < 60) {
            return Err("certificates must be valid for at least 60 seconds".into());
        }
        let is_valid =
            |name: &str| name.parse::<std::net::IpAddr>().is_ok() || crate::node::is_host_name(name);
        if let Some(name) = self.api_names.iter().find(|name| !is_valid(name)) {
            return Err(format!(
                "`{}` is neither a host name in lower case nor an address",
                name.escape_debug()
            ));
        }
        for (program, flags) in &self.flags {
            let known = Program::ALL.map(Program::name);
            if !known.contains(&program.as_str()) {
                return Err(format!("`{program}` is not a program of Kubernetes: use {}", known.join(", ")));
            }
            if let Some(flag) = flags.iter().find(|it| !it.starts_with("--") || it.contains(char::is_control))
            {
                return Err(format!(
                    "`{}` is not a valid flag of {program}: write --NAME=VALUE",
                    flag.escape_debug()
                ));
            }
        }
        let mut of_kubelet = self.flags.get(Program::Kubelet.name()).into_iter().flatten();
        if let Some(flag) = of_kubelet.find(|flag| self.version.has_removed_kubelet_flag(flag)) {
            return Err(format!(
                "kubelet {} no longer takes `{flag}`: name its other flags with `--kubernetes-flag`, or clear them \
                 with `--kubernetes-flag kubelet=`",
                self.version
            ));
        }
        Ok(())
    }

    /// Checks that a running cluster can change from these settings to `next`.
    ///
    /// # Errors
    /// `next` makes a change that is not allowed.
    pub fn check_change_to(&self, next: &Self) -> Result<(), String> {
        let fixed = |it: &Self| (it.pod_range, it.service_range, it.network, it.always_tunnel);
        if fixed(self) != fixed(next) {
            return Err("the ranges and the network of a running Kubernetes cannot be changed".into());
        }
        for (program, flags) in &next.flags {
            let is_new = |flag: &&String| !self.flags.get(program).is_some_and(|old| old.contains(flag));
            if let Some(flag) = flags.iter().filter(is_new).find(|flag| self.changes_range(flag)) {
                return Err(format!(
                    "the ranges of a running Kubernetes cannot be changed, as `{flag}` of {program} would do"
                ));
            }
        }
        self.version.check_change_to(next.version)
    }

    /// Returns whether a program's flag overrides the range of pods or of Services with another one.
    fn changes_range(&self, flag: &str) -> bool {
        // Kubernetes reads an underscore in a flag's name as a hyphen.
        match flag.replace('_', "-").split_once('=') {
            Some(("--cluster-cidr", range)) => range != self.pod_range.to_string(),
            Some(("--service-cluster-ip-range", range)) => range != self.service_range.to_string(),
            _ => false,
        }
    }
}

/// The certificates and keys of a Kubernetes cluster, which `kube_pki::create_secrets` creates. All fields except
/// `encryption_key` are in PEM format.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Secrets {
    /// The certificate of the CA that clients trust, and that signs their certificates. It is public.
    pub ca: String,
    /// The private key of `ca`.
    pub ca_key: String,
    /// The certificate of the CA of the aggregation layer.
    pub front_proxy_ca: String,
    /// The private key of `front_proxy_ca`.
    pub front_proxy_ca_key: String,
    /// The key that signs the tokens of service accounts.
    pub service_account_key: String,
    /// The key that encrypts Secrets in kv: 32 bytes in base64.
    pub encryption_key: String,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets { .. }")
    }
}

/// What `kubed install` reads from its standard input, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Installation {
    /// The desired settings.
    pub settings: Settings,
    /// The cluster's keys, which are the same in every `kubed install`.
    pub secrets: Secrets,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_cannot_work_are_refused() {
        let good = Settings::new("k", Version::DEFAULT);
        assert_eq!(good.check(), Ok(()));
        assert_eq!(good.dns_address(), Ipv4Addr::new(10, 96, 0, 10));
        let with_pods = |range: &str| Settings { pod_range: range.parse().expect("a range"), ..good.clone() };
        assert!(with_pods("10.0.0.0/8").check().expect_err("overlap").contains("overlaps"));
        assert!(with_pods("10.1.0.0/25").check().is_err());
        assert!(good.check_change_to(&with_pods("10.1.0.0/16")).is_err());
        assert!(Settings { format: FORMAT + 1, ..good.clone() }.check().is_err());
        assert!(Settings::new("k", Version { minor: 20, patch: 0 }).check().is_err());
        for (program, flag) in [("kubelet", "v=2"), ("kubelet", "--v=2\nUser=x"), ("kube-proxy", "--v=2")] {
            let flags = [(program.to_owned(), vec![flag.to_owned()])].into();
            assert!(Settings { flags, ..good.clone() }.check().is_err(), "{program} {flag}");
        }
        assert!("10.1.0.1/16".parse::<Range>().is_err());
    }

    #[test]
    fn a_flag_cannot_change_a_range_but_may_stay_or_go() {
        let plain = Settings::new("k", Version::DEFAULT);
        let with = |flag: &str| {
            let flags = [("kube-controller-manager".to_owned(), vec![flag.to_owned()])].into();
            Settings { flags, ..plain.clone() }
        };
        for name in ["cluster-cidr", "cluster_cidr", "service-cluster-ip-range"] {
            let other = with(&format!("--{name}=10.99.0.0/16"));
            assert!(plain.check_change_to(&other).expect_err("another range").contains("cannot be changed"));
            assert_eq!(other.check_change_to(&other).and(other.check_change_to(&plain)), Ok(()));
        }
        assert_eq!(plain.check_change_to(&with(&format!("--cluster-cidr={}", plain.pod_range))), Ok(()));
    }

    #[test]
    fn the_format_is_the_oldest_whose_releases_can_run_the_settings() {
        let mut settings = Settings::new("k", Version { minor: 36, patch: 0 });
        settings.flags.insert("kubelet".into(), vec!["--containerd-namespace=x".into()]);
        assert_eq!((settings.format, settings.check()), (1, Ok(())));
        settings.set_encrypted(true);
        assert_eq!(settings.format, 2);
        settings.set_version(Version { minor: 37, patch: 0 });
        settings.set_encrypted(false);
        assert_eq!(settings.format, 3);
        assert!(settings.check().expect_err("a removed flag").contains("no longer takes"));
    }
}
