//! Parses the isolation keys that [`Sandbox`](super::sandbox::Sandbox) does not cover. They have their own struct
//! because `Sandbox` is public and cannot gain fields. This module also rejects units that use unsupported isolation
//! keys.

use std::path::PathBuf;

use unit_file::parse_bool;

use super::Section;
use super::sandbox::paths;
use super::table::directives;

directives! {
    /// The isolation settings that `Sandbox` does not hold: the namespaces to join, and further inputs of the mount
    /// plan.
    #[derive(Clone, Debug, Default)]
    #[non_exhaustive]
    pub struct Isolation;
    pub(crate) fn parse(section, key);

    "NetworkNamespacePath" => pub network_namespace: Option<PathBuf> = section.text(key).map(PathBuf::from);
    "IPCNamespacePath" => pub ipc_namespace: Option<PathBuf> = section.text(key).map(PathBuf::from);
    "NoExecPaths" => pub(crate) no_exec: Vec<(String, bool)> = paths(section, [key]);
    "ExecPaths" => pub(crate) exec: Vec<(String, bool)> = paths(section, [key]);
    /// The directories that a `Protect…=` key does not make read-only, because other keys control them. For example,
    /// `ProtectSystem=strict` exempts `/dev`, `/proc` and `/sys`.
    "" => pub(crate) exempt: Vec<&'static str> = exempt(section);
    /// The destinations of binds with the option `norbind`.
    "" => pub(crate) shallow_binds: Vec<String> = shallow_binds(section);
    /// Whether the unit sets `MountAPIVFS=no`.
    "" => pub(crate) declines_api: bool = last_flag(section, "MountAPIVFS") == Some(false);
}

/// The unsupported keys that prevent a start. If they were ignored, the unit would run the wrong files or have network
/// access that it must not have.
pub(super) const REFUSED: &str = "BPFProgram ExtensionDirectories ExtensionImages IPAddressDeny IPEgressFilterPath \
                                  IPIngressFilterPath MountImages RestrictFileSystems RestrictNetworkInterfaces \
                                  RootImage SocketBindDeny";

/// Fails if a unit must not start, because it would lack isolation that it asks for.
pub(crate) fn check(section: &Section<'_>) -> Result<(), String> {
    if !matches!(section.name, "Service" | "Socket" | "Slice" | "Mount" | "Swap") {
        return Ok(());
    }
    let is_set = |key: &&str| section.text(key).is_some();
    let mut lacking: Vec<_> = REFUSED.split_whitespace().filter(is_set).collect();
    let private_network = last_flag(section, "PrivateNetwork") == Some(true);
    let joins_network = is_set(&"NetworkNamespacePath");
    if section.name != "Service" {
        lacking.extend(private_network.then_some("PrivateNetwork"));
        lacking.extend(joins_network.then_some("NetworkNamespacePath"));
    } else if private_network && !joins_network {
        // A service with a private network can reach only its own addresses, so this key is not needed.
        lacking.retain(|key| *key != "IPAddressDeny");
    }
    if let Some(key) = lacking.first() {
        return Err(format!(
            "{key}= in section '{}' is not supported, and the unit is not started without it. To run the unit \
             anyway, remove the key or add an empty {key}= in a drop-in.",
            section.name
        ));
    }
    for key in ["NetworkNamespacePath", "IPCNamespacePath"] {
        if let Some(path) = section.text(key).filter(|path| !path.starts_with('/')) {
            return Err(format!("{key}= path is not absolute: {path}"));
        }
    }
    Ok(())
}

/// Returns the last value of a boolean key. An invalid value causes no warning here, because another directive table
/// reads the same key and already warns about it.
fn last_flag(section: &Section<'_>, key: &str) -> Option<bool> {
    parse_bool(&section.text(key)?)
}

fn exempt(section: &Section<'_>) -> Vec<&'static str> {
    let mut exempt = Vec::new();
    let is_strict = section.text("ProtectSystem").as_deref() == Some("strict");
    if is_strict || last_flag(section, "DynamicUser") == Some(true) {
        exempt.extend(["/dev", "/proc", "/sys"]);
    }
    if last_flag(section, "ProtectKernelTunables") == Some(true) {
        exempt.push("/sys/fs/cgroup");
    }
    exempt
}

fn shallow_binds(section: &Section<'_>) -> Vec<String> {
    let words = ["BindPaths", "BindReadOnlyPaths"].into_iter().flat_map(|key| section.words(key));
    words.filter_map(|word| Some(word.strip_suffix(":norbind")?.split_once(':')?.1.to_owned())).collect()
}
