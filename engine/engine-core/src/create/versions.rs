//! Interprets a create request according to its API version. Fields that were introduced after that version are
//! ignored, and a few defaults depend on the version.

use engine_api::ApiVersion;
use engine_api::host_config::{HostConfig, Mount};
use engine_types::{Error, Result};

use crate::create::CreateRequest;
use crate::system::System;

/// Adjusts a request to the semantics of `version`. Returns a warning for the client, if any.
pub fn adapt_to_version(
    request: &mut CreateRequest,
    version: ApiVersion,
    system: &dyn System,
) -> Result<Option<String>> {
    let before = |minor| version < ApiVersion::v1(minor);
    let CreateRequest { config, host, networking, flat_readonly, .. } = request;
    if before(25) {
        // Before API 1.25, the client implemented `--rm` itself.
        host.auto_remove = false;
    }
    if before(40) && host.ipc_mode.is_empty() {
        host.ipc_mode = "shareable".into();
    }
    if before(41) && host.cgroupns_mode.is_empty() && !system.is_cgroup2() {
        host.cgroupns_mode = "host".into();
    }
    adapt_mounts(host, version)?;
    if before(42) {
        host.console_size = [0, 0];
    }
    if before(43) {
        host.annotations = None;
    }
    if before(44) {
        if let Some(health) = &mut config.healthcheck {
            health.start_interval = 0;
        }
        *flat_readonly = true;
        let endpoints = &networking.endpoints_config;
        if endpoints.len() > 1 {
            let names: Vec<&str> = endpoints.keys().map(String::as_str).collect();
            return Err(Error::bad(format!(
                "Container cannot be created with multiple network endpoints: {}",
                names.join(", ")
            )));
        }
    }
    if host.pids_limit.is_some_and(|n| n <= 0) {
        host.pids_limit = None;
    }
    if before(44) {
        // Before API 1.44, the MAC address applies to the container's main network, so the container needs its own
        // interface there.
        let mode = request.host.network();
        if !request.config.mac_address.is_empty()
            && (matches!(mode, "host" | "none") || mode.starts_with("container:"))
        {
            return Err(Error::bad("conflicting options: mac-address and the network mode"));
        }
        return Ok(None);
    }
    adapt_address(request)
}

fn adapt_mounts(host: &mut HostConfig, version: ApiVersion) -> Result<()> {
    let before = |minor| version < ApiVersion::v1(minor);
    for mount in host.mounts.iter_mut().flatten() {
        if mount.kind == "image" {
            if before(48) {
                return Err(Error::bad("Mount type \"Image\" needs API v1.48 or newer"));
            }
        } else if !before(42) {
            check_options(mount)?;
        }
        if let Some(options) = &mut mount.bind_options {
            options.non_recursive &= !before(40);
            options.create_mountpoint &= !before(42);
            if options.read_only_force_recursive && before(44) {
                return Err(Error::bad("BindOptions.ReadOnlyForceRecursive needs API v1.44 or newer"));
            }
        }
        if let Some(options) = mount.tmpfs_options.as_mut()
            && before(46)
        {
            options.options = None;
        }
        if before(45) && mount.volume_options.as_ref().is_some_and(|o| !o.subpath.is_empty()) {
            return Err(Error::bad("VolumeOptions.Subpath needs API v1.45 or newer"));
        }
    }
    Ok(())
}

fn check_options(mount: &Mount) -> Result<()> {
    for (there, kind, field) in [
        (mount.volume_options.is_some(), "volume", "VolumeOptions"),
        (mount.bind_options.is_some(), "bind", "BindOptions"),
        (mount.tmpfs_options.is_some(), "tmpfs", "TmpfsOptions"),
    ] {
        if there && mount.kind != kind {
            return Err(Error::bad(format!("{field} must not be specified on mount type {:?}", mount.kind)));
        }
    }
    Ok(())
}

/// Moves the deprecated container-wide MAC address to the endpoint of the main network.
fn adapt_address(request: &mut CreateRequest) -> Result<Option<String>> {
    if request.config.mac_address.is_empty() {
        return Ok(None);
    }
    let address = std::mem::take(&mut request.config.mac_address);
    let mode = request.host.network().to_owned();
    if !matches!(mode.as_str(), "host" | "none") && !mode.starts_with("container:") {
        let endpoints = &mut request.networking.endpoints_config;
        // The default network may be called either `bridge` or `default`.
        let key = if mode == "bridge" && endpoints.contains_key("default") { "default".into() } else { mode };
        if !endpoints.is_empty() && !endpoints.contains_key(&key) {
            return Err(Error::bad(
                "if a container-wide MAC address is supplied, HostConfig.NetworkMode must match the identity of a network in NetworkSettings.Networks",
            ));
        }
        let own = endpoints.entry(key).or_default();
        if own.mac_address.is_empty() {
            own.mac_address = address;
        } else if own.mac_address != address {
            return Err(Error::bad(
                "the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be left empty",
            ));
        }
    }
    Ok(Some(
        "The container-wide MacAddress field is now deprecated. It should be specified in EndpointsConfig instead."
            .into(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::FakeSystem;
    use engine_api::host_config::{BindOptions, VolumeOptions};

    fn request(host: HostConfig) -> CreateRequest {
        CreateRequest { host, ..CreateRequest::default() }
    }

    fn refused(host: HostConfig, minor: u32) -> String {
        match adapt_to_version(&mut request(host), ApiVersion::v1(minor), &FakeSystem) {
            Err(error) => error.message,
            other => format!("{other:?}"),
        }
    }

    fn mounts(mount: Mount) -> HostConfig {
        HostConfig { mounts: Some(vec![mount]), ..HostConfig::default() }
    }

    #[test]
    fn later_fields_are_not_read() {
        let bind = BindOptions { create_mountpoint: true, non_recursive: true, ..BindOptions::default() };
        let mount = Mount { kind: "bind".into(), bind_options: Some(bind), ..Mount::default() };
        let mut old = request(HostConfig { auto_remove: true, ..mounts(mount) });
        assert!(adapt_to_version(&mut old, ApiVersion::v1(24), &FakeSystem).is_ok());
        assert!(!old.host.auto_remove && old.flat_readonly && old.host.ipc_mode == "shareable");
        assert_eq!(old.host.mounts.unwrap()[0].bind_options, Some(BindOptions::default()));
    }

    #[test]
    fn what_is_refused_where() {
        let part = VolumeOptions { subpath: "a".into(), ..VolumeOptions::default() };
        let mount = Mount { kind: "volume".into(), volume_options: Some(part), ..Mount::default() };
        assert_eq!(refused(mounts(mount.clone()), 44), "VolumeOptions.Subpath needs API v1.45 or newer");
        assert_eq!(refused(mounts(mount.clone()), 45), "Ok(None)");
        let wrong = Mount { kind: "bind".into(), ..mount };
        assert_eq!(refused(mounts(wrong), 45), "VolumeOptions must not be specified on mount type \"bind\"");
    }

    #[test]
    fn one_address_for_the_main_network() {
        let mut one = request(HostConfig::default());
        one.config.mac_address = "02:00:00:00:00:01".into();
        assert!(
            adapt_to_version(&mut one, ApiVersion::v1(50), &FakeSystem)
                .unwrap()
                .unwrap()
                .contains("deprecated")
        );
        assert_eq!(one.networking.endpoints_config["bridge"].mac_address, "02:00:00:00:00:01");
        assert!(one.config.mac_address.is_empty());
        one.config.mac_address = "02:00:00:00:00:02".into();
        one.host.network_mode = "host".into();
        assert!(adapt_to_version(&mut one, ApiVersion::v1(43), &FakeSystem).is_err());
        one.host.network_mode = "bridge".into();
        assert!(adapt_to_version(&mut one, ApiVersion::v1(50), &FakeSystem).is_err());
    }
}
