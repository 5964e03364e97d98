//! Creates a container's cgroups and restricts their devices.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use cgroups_rs::Controller;
use cgroups_rs::pid::PidController;
use engine_shim::spec::Cgroup;
use engine_types::limits::{DeviceRule, Resources};

use super::bpf;
use super::layout::v1_dir;
use crate::error::{At, RuntimeError};

const CONTROLLERS: [&str; 5] = ["memory", "pids", "cpu", "cpuset", "io"];

/// The device rules that every container gets. They allow terminals, the device nodes in the container's `/dev`, and
/// `/dev/net/tun`, which VPN images create themselves. The container may create any other device node, but may not use
/// it.
const STANDARD_DEVICES: [&str; 12] = [
    "c *:* m",
    "b *:* m",
    "c 1:3 rwm",
    "c 1:5 rwm",
    "c 1:7 rwm",
    "c 1:8 rwm",
    "c 1:9 rwm",
    "c 5:0 rwm",
    "c 5:1 rwm",
    "c 5:2 rwm",
    "c 10:200 rwm",
    "c 136:* rwm",
];

pub(super) fn create(spec: &Cgroup, resources: &Resources) -> Result<(), RuntimeError> {
    let v2 = spec.v1.is_empty();
    for dir in spec.v1.iter().chain(&spec.v2) {
        // Any controller type can create the directory. `create` discards its error, so after a failure try again with
        // `create_dir_all` to get the error.
        let group = PidController::new(dir.clone(), v2);
        group.create();
        if !group.exists() {
            fs::create_dir_all(dir).at("create", dir)?;
        }
    }
    if let Some(dir) = v1_dir(spec, "cpuset").filter(|dir| !has_cpus(dir)) {
        inherit(dir, "cpuset.cpus")?;
        inherit(dir, "cpuset.mems")?;
        // Each write to a cpuset makes the kernel rebuild its scheduler domains from all cpusets. Set `clone_children`
        // on the parent, unless it is the hierarchy's root, so that the kernel copies the values for later containers.
        // If that fails, the next container repeats the writes above.
        if spec.path.matches('/').count() > 1 {
            let _ = fs::write(dir.with_file_name("cgroup.clone_children"), "1");
        }
    }
    let unified = if v2 { spec.v2.as_ref() } else { None };
    if let Some(dir) = unified {
        enable_controllers(dir, &spec.path, &CONTROLLERS);
    }
    match (unified, v1_dir(spec, "devices")) {
        _ if resources.all_devices => Ok(()),
        (Some(dir), _) => bpf::restrict_devices(dir, &resources.devices).at("restrict devices of", dir),
        (None, Some(dir)) => restrict_devices(dir, &resources.devices).at("restrict devices of", dir),
        (None, None) => Ok(()),
    }
}

fn has_cpus(dir: &Path) -> bool {
    let is_set = |file| fs::read_to_string(dir.join(file)).is_ok_and(|value| !value.trim().is_empty());
    is_set("cpuset.cpus") && is_set("cpuset.mems")
}

/// Copies the parent's value of `file` into a new v1 cpuset, and returns the value. This is needed because a new cpuset
/// is empty, and no process can join an empty cpuset.
fn inherit(dir: &Path, file: &str) -> Result<String, RuntimeError> {
    let parent = dir.parent().unwrap_or(dir);
    let mut value = fs::read_to_string(parent.join(file)).at("read", parent.join(file))?;
    if value.trim().is_empty() {
        value = inherit(parent, file)?;
    }
    fs::write(dir.join(file), &value).at("write", dir.join(file))?;
    Ok(value)
}

/// Enables the controllers in each cgroup from the root down to the parent of `dir`. `path` is the name of `dir` within
/// its hierarchy.
pub(super) fn enable_controllers(dir: &Path, path: &str, controllers: &[&str]) {
    let above: Vec<&Path> = dir.ancestors().skip(1).take(path.matches('/').count()).collect();
    for dir in above.into_iter().rev() {
        enable_for_children(dir, controllers);
    }
}

/// Enables the controllers one at a time, because one rejected name would fail the whole write. A controller that stays
/// disabled causes an error only when a limit needs it.
fn enable_for_children(dir: &Path, controllers: &[&str]) {
    let file = dir.join("cgroup.subtree_control");
    let on = std::fs::read_to_string(&file).unwrap_or_default();
    for name in controllers.iter().filter(|name| !on.split_whitespace().any(|word| word == **name)) {
        let _ = std::fs::write(&file, format!("+{name}"));
    }
}

/// Writes all device rules through one descriptor. cgroups-rs would reopen the file for each rule.
fn restrict_devices(dir: &Path, allowed: &[DeviceRule]) -> io::Result<()> {
    fs::write(dir.join("devices.deny"), "a")?;
    let mut file = File::create(dir.join("devices.allow"))?;
    let mut rules = STANDARD_DEVICES.into_iter().map(str::to_owned).chain(allowed.iter().map(rule_text));
    rules.try_for_each(|rule| file.write_all(rule.as_bytes()))
}

fn rule_text(rule: &DeviceRule) -> String {
    let number = |n: Option<u32>| n.map_or("*".to_owned(), |n| n.to_string());
    format!("{} {}:{} {}", rule.kind, number(rule.major), number(rule.minor), rule.access)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_v2_controllers_are_enabled_from_the_root_down_to_the_parent() {
        let top = tempfile::tempdir().unwrap();
        let spec =
            Cgroup { v2: Some(top.path().join("root/a/b/id")), path: "/a/b/id".into(), ..Cgroup::default() };
        create(&spec, &Resources { all_devices: true, ..Resources::default() }).unwrap();
        let enabled = ["", "root", "root/a", "root/a/b", "root/a/b/id"]
            .map(|dir| top.path().join(dir).join("cgroup.subtree_control").exists());
        assert_eq!(enabled, [false, true, true, true, false]);
    }
}
