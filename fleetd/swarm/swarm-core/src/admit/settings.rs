//! Validates a spec's [`ContainerSettings`] against the rest of the spec. Values that depend on the machine, such as
//! devices and CPUs, are left to its engine.

use std::path::Path;

use swarm_api::settings::{ContainerSettings, KEY, port_key};
use swarm_api::{ApiError, ContainerSpec, Mount, MountType, PublishMode, ServiceSpec};

use super::files::references;
use super::{Result, require};
use crate::{networks_of, ports_of};

pub(super) fn check(spec: &ServiceSpec) -> Result<()> {
    let Some(container) = &spec.task_template.container_spec else { return Ok(()) };
    let settings = ContainerSettings::of(container).map_err(ApiError::invalid)?;
    check_modes(&settings)?;
    check_network(&settings, spec)?;
    for path in &settings.writable_files {
        require(
            references(&spec.task_template).any(|file| file.path().as_ref() == Some(path)),
            format_args!("{KEY}: WritableFiles names {path}, but the service has no config or secret there"),
        )?;
    }
    check_mounts(&settings, container)
}

/// A namespace cannot be shared with another container, because that container may be on another machine.
fn check_modes(settings: &ContainerSettings) -> Result<()> {
    let modes: [(&str, &String, &[&str]); 6] = [
        ("NetworkMode", &settings.network_mode, &["none"]),
        ("PidMode", &settings.pid_mode, &["host"]),
        ("IpcMode", &settings.ipc_mode, &["host", "none", "private", "shareable"]),
        ("UTSMode", &settings.uts_mode, &["host"]),
        ("UsernsMode", &settings.userns_mode, &["host"]),
        ("CgroupnsMode", &settings.cgroupns_mode, &["host", "private"]),
    ];
    for (name, mode, allowed) in modes {
        require(
            mode.is_empty() || allowed.contains(&mode.as_str()),
            format_args!("{KEY}: {name} cannot be {mode:?}: use {}", allowed.join(" or ")),
        )?;
    }
    require(settings.shm_size >= 0, format_args!("{KEY}: ShmSize cannot be negative"))
}

fn check_network(settings: &ContainerSettings, spec: &ServiceSpec) -> Result<()> {
    let ports = ports_of(spec);
    require(
        settings.network_mode.is_empty() || networks_of(spec).is_empty() && ports.is_empty(),
        format_args!("{KEY}: a service with NetworkMode none cannot have networks or published ports"),
    )?;
    // Otherwise a change of the port's number or mode would make it public.
    for (key, addresses) in &settings.port_addresses {
        let is_published =
            ports.iter().any(|it| it.publish_mode == PublishMode::Host && port_key(it) == *key);
        require(
            is_published,
            format_args!(
                "{KEY}: PortAddresses names {key}, but the service publishes no such port in host mode: \
                 change the port and its entry together"
            ),
        )?;
        require(!addresses.is_empty(), format_args!("{KEY}: PortAddresses has no address for {key}"))?;
    }
    Ok(())
}

fn check_mounts(settings: &ContainerSettings, container: &ContainerSpec) -> Result<()> {
    for image in settings.images() {
        let is_id = image.strip_prefix("sha256:").is_some_and(|digits| {
            digits.len() == 64 && digits.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'))
        });
        require(is_id, format_args!("{KEY}: {image:?} is not the full id of an image"))?;
    }
    let mut targets = Vec::from_iter(container.mounts.iter().map(|mount| Path::new(&mount.target)));
    for target in settings.files.keys().chain(settings.tmpfs.keys()) {
        require(target.starts_with('/'), format_args!("{KEY}: the mount point {target:?} is not absolute"))?;
        require(
            !targets.contains(&Path::new(target)),
            format_args!("{KEY}: duplicate mount point: {target}"),
        )?;
        targets.push(Path::new(target));
    }
    for volume in settings.seeds.keys() {
        require(
            container.mounts.iter().any(|mount| mount.source == *volume && can_be_seeded(mount)),
            format_args!(
                "{KEY}: Seeds names {volume:?}, but the service mounts no such volume without templates and \
                 driver options"
            ),
        )?;
    }
    Ok(())
}

fn can_be_seeded(mount: &Mount) -> bool {
    let mut drivers = mount.volume_options.iter().flat_map(|options| &options.driver_config);
    mount.kind == MountType::Volume
        && !mount.source.is_empty()
        && !mount.source.contains("{{")
        && drivers.all(|driver| driver.options.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn checked(settings: &Value) -> Result<()> {
        let container = json!({
            "Sysctls": { KEY: settings.to_string() },
            "Mounts": [{ "Type": "volume", "Source": "data", "Target": "/data" }],
        });
        let ports = json!([
            { "PublishedPort": 5432, "TargetPort": 5432, "Protocol": "tcp", "PublishMode": "host" },
            { "PublishedPort": 8080, "TargetPort": 80, "Protocol": "tcp", "PublishMode": "ingress" },
        ]);
        let spec =
            json!({ "TaskTemplate": { "ContainerSpec": container }, "EndpointSpec": { "Ports": ports } });
        check(&serde_json::from_value(spec).unwrap())
    }

    #[test]
    fn settings_that_would_have_no_effect_are_refused() {
        let image = format!("sha256:{}", "a".repeat(64));
        let valid = json!({
            "PortAddresses": { "5432:5432/tcp": ["127.0.0.1", "::1"] },
            "Files": { "/srv": image },
            "Seeds": { "data": image },
            "PidMode": "host",
        });
        checked(&valid).unwrap();
        for (settings, message) in [
            (json!({ "ShmSise": 1 }), "unknown field `ShmSise`"),
            (json!({ "PidMode": "container:db" }), "PidMode cannot be"),
            (json!({ "NetworkMode": "none" }), "cannot have networks or published ports"),
            (json!({ "PortAddresses": { "8080:80/tcp": ["127.0.0.1"] } }), "no such port in host mode"),
            (json!({ "PortAddresses": { "5432:5432/tcp": [] } }), "has no address"),
            (json!({ "PortAddresses": { "5432:5432/tcp": ["localhost"] } }), "invalid IP address"),
            (json!({ "Files": { "/srv": "nginx" } }), "not the full id"),
            (json!({ "Files": { "/data/": image } }), "duplicate mount point"),
            (json!({ "Tmpfs": { "run": "" } }), "not absolute"),
            (json!({ "WritableFiles": ["/a"] }), "no config or secret there"),
            (json!({ "Seeds": { "other": image } }), "mounts no such volume"),
        ] {
            let error = checked(&settings).unwrap_err().to_string();
            assert!(error.contains(message), "{error}");
        }
    }
}
