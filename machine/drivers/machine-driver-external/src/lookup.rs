//! Finds drivers on `PATH`, without starting them.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use machine_driver::{DriverInfo, DriverKind, Scope, Sizing};

use crate::jsonrpc::JsonRpcKind;
use crate::plugin::PluginKind;

const JSON_RPC_PREFIX: &str = "rmachine-driver-";
const PLUGIN_PREFIX: &str = "docker-machine-driver-";
/// Programs that serve [`CORE_DRIVERS`] when they are started as a plugin.
const HOST_PROGRAMS: [&str; 2] = ["docker-machine", "rancher-machine"];
const CORE_DRIVERS: [&str; 13] = [
    "amazonec2",
    "azure",
    "digitalocean",
    "exoscale",
    "google",
    "hyperv",
    "openstack",
    "rackspace",
    "softlayer",
    "virtualbox",
    "vmwarefusion",
    "vmwarevcloudair",
    "vmwarevsphere",
];
/// The prefix that selects docker-machine's driver where a built-in driver has the same name.
const FORCE_PLUGIN: &str = "plugin:";

/// The executable of a driver. Its strings are leaked, which is harmless because a command creates only one `Program`
/// for each machine that it touches.
#[derive(Clone, Copy)]
pub(crate) struct Program {
    /// The name of the driver, as given after `-d`.
    pub(crate) name: &'static str,
    pub(crate) path: &'static str,
}

impl Program {
    pub(crate) fn info(self) -> DriverInfo {
        let sizing = Sizing::Other("use the driver's own flags, which `--help` lists");
        DriverInfo { name: self.name, summary: self.path, scope: Scope::Machine, sizing }
    }

    /// Returns the driver's name without the `plugin:` prefix, which the program itself does not know.
    pub(crate) fn own_name(self) -> &'static str {
        self.name.trim_start_matches(FORCE_PLUGIN)
    }
}

/// The external driver of this name.
#[must_use]
pub fn find(name: &str) -> Option<&'static dyn DriverKind> {
    let bare = name.trim_start_matches(FORCE_PLUGIN);
    if bare.is_empty() || bare.contains('/') {
        return None;
    }
    let program = |file: &str| Some(Program { path: executable(file)?.leak(), name: name.to_owned().leak() });
    if let Some(program) = program(&format!("{JSON_RPC_PREFIX}{name}")) {
        return Some(Box::leak(Box::new(JsonRpcKind { program })));
    }
    let core =
        || if CORE_DRIVERS.contains(&bare) { HOST_PROGRAMS.into_iter().find_map(program) } else { None };
    Some(Box::leak(Box::new(PluginKind {
        program: program(&format!("{PLUGIN_PREFIX}{bare}")).or_else(core)?,
    })))
}

/// Every external driver, sorted by name.
#[must_use]
pub fn all() -> Vec<&'static dyn DriverKind> {
    let mut names: BTreeSet<String> = CORE_DRIVERS.map(str::to_owned).into();
    for entry in search_path().into_iter().flat_map(std::fs::read_dir).flatten().flatten() {
        let file = entry.file_name().display().to_string();
        names.extend(
            [JSON_RPC_PREFIX, PLUGIN_PREFIX].iter().find_map(|it| file.strip_prefix(it)).map(str::to_owned),
        );
    }
    names.iter().filter_map(|name| find(name)).collect()
}

/// Returns the absolute entries of `PATH`. The current directory must not supply a driver.
fn search_path() -> Vec<PathBuf> {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .filter(|dir| dir.is_absolute())
        .collect()
}

/// Finds an executable on `PATH`, skipping rmachine itself, which may be installed as `docker-machine`.
fn executable(file: &str) -> Option<String> {
    let own = std::env::current_exe().and_then(std::fs::metadata).ok().map(|it| (it.dev(), it.ino()));
    let is_usable = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0 && own != Some((it.dev(), it.ino())))
    };
    search_path().iter().map(|dir| dir.join(file)).find(is_usable)?.to_str().map(str::to_owned)
}
