//! Decides which services and networks the role `deploy` may manage: only those that give no access to a host.
//!
//! Each check returns the first field that needs an administrator. The specs are destructured without `..`, so that
//! adding a field is a compile error until this module handles it.

use std::collections::BTreeSet;

use serde_json::Value;
use swarm_api::settings::{self, ContainerSettings};
use swarm_api::{
    ContainerSpec, Mount, MountType, NetworkSpec, Privileges, SecurityProfile, ServiceSpec, TaskSpec,
};

/// The default ports of the machine's own servers. Publishing one of them would divert that server's traffic.
pub(crate) const MACHINE_PORTS: [u32; 18] = [
    22, 68, 2376, 2377, 2379, 2380, 4789, 4790, 4792, 4793, 6443, 6444, 6445, 6446, 7655, 10250, 23761, 49153,
];
/// The capabilities that every container has unless it drops them.
const USUAL_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// The permitted log drivers. All other drivers connect to sockets or read files of the host.
const LOG_DRIVERS: [&str; 5] = ["", "json-file", "local", "journald", "none"];
/// The permitted options of a tmpfs.
const TMPFS_OPTIONS: &str = "size mode uid gid nr_inodes rw ro exec noexec nosuid nodev noatime relatime";
const NETWORK_OPTIONS: [&str; 2] = ["encrypted", "com.docker.network.driver.mtu"];

/// What a check needs to know of the cluster.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Surroundings {
    /// The ids of the overlay networks.
    pub overlays: BTreeSet<String>,
    /// The names of the volumes that give access to a host.
    pub host_volumes: BTreeSet<String>,
    host_secrets: BTreeSet<String>,
    /// The ports on which a program of some machine listens, apart from those that services publish.
    pub host_ports: BTreeSet<u32>,
}

impl Surroundings {
    /// Records the volumes and secrets of those `services` that have access to a host, so that the role `deploy` cannot
    /// use them. The `overlays` field must be set first.
    pub fn protect<'a>(&mut self, services: impl Iterator<Item = &'a ServiceSpec>) {
        let privileged: Vec<_> = services.filter(|spec| self.check_service(spec).is_err()).collect();
        for container in privileged.iter().flat_map(|spec| &spec.task_template.container_spec) {
            let volumes = container.mounts.iter().filter(|mount| mount.kind == MountType::Volume);
            self.host_volumes.extend(volumes.map(|mount| mount.source.clone()));
            self.host_secrets.extend(container.secrets.iter().map(|secret| secret.secret_id.clone()));
        }
    }

    /// Records the ids of the secrets that units name. Units run as root, so the role `deploy` cannot use these either.
    pub fn protect_secrets(&mut self, ids: impl Iterator<Item = String>) {
        self.host_secrets.extend(ids);
    }

    /// Checks that the role `deploy` may manage a service. The spec must name its networks by id.
    pub fn check_service(&self, spec: &ServiceSpec) -> Result<(), String> {
        let ServiceSpec {
            task_template,
            networks: outer_networks,
            endpoint_spec,
            name,
            labels: _,
            mode: _,
            update_config: _,
            rollback_config: _,
        } = spec;
        let TaskSpec {
            container_spec,
            networks,
            log_driver,
            runtime,
            resources: _,
            restart_policy: _,
            placement: _,
            force_update: _,
        } = task_template;
        require(["", "container"].contains(&runtime.as_str()), "TaskTemplate.Runtime")?;
        require(
            log_driver.iter().all(|it| LOG_DRIVERS.contains(&it.name.as_str())),
            "TaskTemplate.LogDriver",
        )?;
        for network in networks.iter().chain(outer_networks) {
            require(self.overlays.contains(&network.target), "TaskTemplate.Networks other than overlays")?;
            require(network.driver_opts.is_empty(), "TaskTemplate.Networks.DriverOpts")?;
        }
        for port in endpoint_spec.iter().flat_map(|it| &it.ports).map(|it| it.published_port) {
            require(!MACHINE_PORTS.contains(&port), &format!("EndpointSpec.Ports.PublishedPort={port}"))?;
            let field =
                format!("EndpointSpec.Ports.PublishedPort={port}, on which a program of a machine listens");
            require(!self.host_ports.contains(&port), &field)?;
        }
        let mounts = container_spec.iter().flat_map(|container| &container.mounts);
        for (index, mount) in mounts.enumerate().filter(|(_, mount)| mount.kind == MountType::Volume) {
            let field = format!("ContainerSpec.Mounts[{index}].Source, the name of an anonymous volume");
            require(!may_be_anonymous(&mount.source, name), &field)?;
        }
        let checked = container_spec.iter().try_for_each(|container| self.check_container(container));
        checked.map_err(|field| format!("ContainerSpec.{field}"))
    }

    fn check_container(&self, spec: &ContainerSpec) -> Result<(), String> {
        let ContainerSpec {
            privileges,
            mounts,
            secrets,
            sysctls,
            capability_add,
            oom_score_adj,
            image: _,
            labels: _,
            command: _,
            args: _,
            hostname: _,
            env: _,
            dir: _,
            user: _,
            groups: _,
            init: _,
            stop_signal: _,
            tty: _,
            open_stdin: _,
            read_only: _,
            stop_grace_period: _,
            healthcheck: _,
            hosts: _,
            dns_config: _,
            configs: _,
            isolation: _,
            capability_drop: _,
            ulimits: _,
        } = spec;
        for (index, mount) in mounts.iter().enumerate() {
            self.check_mount(mount).map_err(|field| format!("Mounts[{index}].{field}"))?;
        }
        for capability in capability_add {
            let is_usual =
                USUAL_CAPABILITIES.split(' ').any(|it| it == capability.trim_start_matches("CAP_"));
            require(is_usual, &format!("CapabilityAdd={capability}"))?;
        }
        let is_of_network = |name: &String| name.starts_with("net.") && !name.contains('/');
        let mut of_kernel = sysctls.keys().filter(|name| *name != settings::KEY);
        require(of_kernel.all(is_of_network), "Sysctls other than net.*")?;
        check_settings(spec)?;
        require(*oom_score_adj >= 0, "OomScoreAdj below 0")?;
        privileges.iter().try_for_each(check_privileges)?;
        let is_shared = secrets.iter().any(|secret| self.host_secrets.contains(&secret.secret_id));
        require(!is_shared, "Secrets of a service with access to a host, or of a unit")
    }

    fn check_mount(&self, mount: &Mount) -> Result<(), String> {
        let Mount { kind, source, volume_options, tmpfs_options, target: _, read_only: _, bind_options: _ } =
            mount;
        require(matches!(kind, MountType::Volume | MountType::Tmpfs), &format!("Type={kind}"))?;
        let mut drivers = volume_options.iter().flat_map(|options| &options.driver_config);
        let is_plain = drivers.all(|it| ["", "local"].contains(&it.name.as_str()) && it.options.is_empty());
        require(is_plain, "VolumeOptions.DriverConfig")?;
        let mut options = tmpfs_options.iter().flat_map(|tmpfs| &tmpfs.options).flatten();
        require(options.all(|it| it == "exec" || it == "noexec"), "TmpfsOptions.Options")?;
        let leads_to_host =
            source.contains('/') || self.host_volumes.iter().any(|it| may_be_same(it, source));
        require(!leads_to_host, "Source, a volume that leads to a host")
    }
}

/// Returns whether two names may refer to the same volume. A template such as `data-{{.Task.Slot}}` matches any name
/// that starts with the text before its `{{`. An empty name matches nothing, because it means a new volume each time.
fn may_be_same(one: &str, other: &str) -> bool {
    let covers = |template: &str, name: &str| {
        template.split_once("{{").is_some_and(|(start, _)| name.starts_with(start.trim_end()))
    };
    !one.is_empty() && !other.is_empty() && (one == other || covers(one, other) || covers(other, one))
}

/// Returns whether a mount's source may name a volume that an engine has named itself, with 64 hexadecimal digits. No
/// spec lists such a volume, so it may belong to a container with access to a host.
fn may_be_anonymous(source: &str, service: &str) -> bool {
    const DIGITS: usize = 64;
    const BEYOND_CONTROL: [&str; 6] =
        [".Task.Slot", ".Task.ID", ".Task.Name", ".Node.ID", ".Node.Hostname", ".Service.ID"];
    let is_hexadecimal = |text: &str| text.trim().bytes().all(|byte| byte.is_ascii_hexdigit());
    let Some((start, _)) = source.split_once("{{") else {
        return source.len() == DIGITS && is_hexadecimal(source);
    };
    let plain = source.replace("{{ ", "{{").replace(" }}", "}}").replace("{{.Service.Name}}", service);
    let chosen =
        BEYOND_CONTROL.iter().fold(plain, |text, field| text.replace(&format!("{{{{{field}}}}}"), ""));
    if chosen.contains("{{") {
        return is_hexadecimal(start) && is_hexadecimal(source.rsplit("}}").next().unwrap_or_default());
    }
    chosen.len() >= DIGITS / 2 && is_hexadecimal(&chosen)
}

/// Returns whether an update only takes all replicas from a service.
pub fn only_stops(present: &ServiceSpec, wanted: &ServiceSpec) -> bool {
    wanted.mode.replicated.as_ref().is_some_and(|mode| mode.replicas == Some(0))
        && wanted.task_template.container_spec == present.task_template.container_spec
}

/// Returns the TCP ports on which a machine listens beyond its loopback. `table` is the text of `/proc/net/tcp` or
/// `/proc/net/tcp6` on a little-endian machine.
pub fn listening_ports(table: &str) -> impl Iterator<Item = u32> {
    const LISTENING: &str = "0A";
    const IPV6_LOOPBACK: &str = "00000000000000000000000001000000";
    table.lines().filter_map(|line| {
        let [_, local, _, LISTENING, ..] = Vec::from_iter(line.split_whitespace())[..] else { return None };
        let (address, port) = local.split_once(':')?;
        let is_loopback = address == IPV6_LOOPBACK || (address.len() == 8 && address.ends_with("7F"));
        if is_loopback { None } else { u32::from_str_radix(port, 16).ok() }
    })
}

/// Permits the settings that are listed here, so that a new setting needs an administrator until it is added.
fn check_settings(spec: &ContainerSpec) -> Result<(), String> {
    let field = |name: &str| format!("Sysctls[{}]{name}", settings::KEY);
    let settings = ContainerSettings::of(spec).map_err(|_| field(" with unknown content"))?;
    let Ok(Value::Object(given)) = serde_json::to_value(&settings) else { return Err(field("")) };
    let is_plain_option = |option: &str| {
        let name = option.split('=').next().unwrap_or_default();
        name.is_empty() || TMPFS_OPTIONS.split(' ').any(|it| it == name)
    };
    for (name, value) in given {
        let is_allowed = match name.as_str() {
            "PortAddresses" | "Files" | "Seeds" | "WritableFiles" | "Domainname" | "ShmSize"
            | "CpuShares" | "CpuPeriod" | "CpuQuota" | "CpusetCpus" | "BlkioWeight" | "MemoryReservation" => {
                true
            }
            "NetworkMode" | "IpcMode" | "CgroupnsMode" => {
                matches!(value.as_str(), Some("none" | "private" | "shareable"))
            }
            "Tmpfs" => settings.tmpfs.values().flat_map(|options| options.split(',')).all(is_plain_option),
            "SecurityOpt" => settings
                .security_opt
                .iter()
                .all(|it| it.split(['=', ':']).next() == Some("no-new-privileges")),
            _ => false,
        };
        require(is_allowed, &field(&format!(".{name}")))?;
    }
    Ok(())
}

fn check_privileges(privileges: &Privileges) -> Result<(), String> {
    let Privileges { credential_spec, selinux_context, seccomp, app_armor, no_new_privileges: _ } =
        privileges;
    let is_default =
        |it: &SecurityProfile| ["", "default"].contains(&it.mode.as_str()) && it.profile.is_empty();
    require(credential_spec.is_none(), "Privileges.CredentialSpec")?;
    require(selinux_context.is_none(), "Privileges.SELinuxContext")?;
    require(seccomp.iter().all(is_default), "Privileges.Seccomp")?;
    require(app_armor.iter().all(is_default), "Privileges.AppArmor")
}

/// Checks that the role `deploy` may create a network.
pub fn check_network(spec: &NetworkSpec) -> Result<(), String> {
    let NetworkSpec {
        scope,
        config_from,
        config_only,
        options,
        driver: _,
        ingress: _,
        name: _,
        enable_ipv6: _,
        ipam: _,
        internal: _,
        attachable: _,
        labels: _,
    } = spec;
    check_overlay(spec)?;
    require(["", "swarm"].contains(&scope.as_str()), "Scope")?;
    require(config_from.network.is_empty(), "ConfigFrom")?;
    require(!config_only, "ConfigOnly")?;
    options
        .keys()
        .try_for_each(|name| require(NETWORK_OPTIONS.contains(&name.as_str()), &format!("Options.{name}")))
}

/// Checks that the role `deploy` may use or remove a network.
pub fn check_overlay(spec: &NetworkSpec) -> Result<(), String> {
    require(spec.driver == "overlay", "a Driver other than overlay")?;
    require(!spec.ingress, "Ingress")
}

fn require(is_allowed: bool, field: &str) -> Result<(), String> {
    if is_allowed { Ok(()) } else { Err(field.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(container: &str) -> ServiceSpec {
        swarm_api::decode(format!(r#"{{"TaskTemplate":{{"ContainerSpec":{{{container}}}}}}}"#).as_bytes())
            .unwrap()
    }

    #[test]
    fn only_settings_without_access_to_a_host_are_permitted() {
        let check = |json: &str| {
            let sysctls = serde_json::json!({ settings::KEY: json });
            Surroundings::default().check_service(&service(&format!(r#""Sysctls":{sysctls}"#)))
        };
        let harmless = r#"{"ShmSize":1,"Tmpfs":{"/a":"","/b":"uid=5,exec"},"SecurityOpt":["no-new-privileges:true"],
            "NetworkMode":"none","PortAddresses":{"80:80/tcp":["127.0.0.1"]},"Privileged":false}"#;
        assert_eq!(check(harmless), Ok(()));
        for (name, value) in [
            ("Privileged", "true"),
            ("Devices", r#"[{"PathOnHost":"/dev/sda"}]"#),
            ("DeviceCgroupRules", r#"["a *:* rwm"]"#),
            ("SecurityOpt", r#"["no-new-privileges","seccomp=unconfined"]"#),
            ("Tmpfs", r#"{"/a":"size=1m,dev"}"#),
            ("NetworkMode", r#""host""#),
            ("PidMode", r#""host""#),
            ("IpcMode", r#""container:db""#),
            ("UTSMode", r#""host""#),
            ("UsernsMode", r#""host""#),
            ("CgroupnsMode", r#""host""#),
            ("CgroupParent", r#""/""#),
            ("OomKillDisable", "true"),
        ] {
            let refused = check(&format!(r#"{{"{name}":{value}}}"#)).expect_err(name);
            assert!(refused.ends_with(name), "{refused}");
        }
        assert!(check(r#"{"privileged":true}"#).is_err());
    }

    #[test]
    fn a_refusal_names_the_field() {
        let agent = service(
            r#""Mounts":[{"Source":"/"},{"Type":"volume","Source":"agent"}],"Secrets":[{"SecretID":"s"}]"#,
        );
        let web = service(
            r#""Mounts":[{"Type":"volume","Source":"web{{.Task.Slot}}"}],"CapabilityAdd":["CAP_CHOWN"]"#,
        );
        let mut cluster = Surroundings::default();
        cluster.protect([&agent, &web].into_iter());
        assert_eq!(cluster.check_service(&web), Ok(()));
        for (container, field) in [
            (r#""mounts":[{"source":"/etc"}]"#, "Mounts[0].Type=bind"),
            (
                r#""Mounts":[{"Type":"volume","VolumeOptions":{"DriverConfig":{"Options":{"o":"bind"}}}}]"#,
                "DriverConfig",
            ),
            (r#""Mounts":[{"Type":"volume","Source":"agent"}]"#, "Source"),
            (r#""Mounts":[{"Type":"volume","Source":"a {{- .Service.Name}}"}]"#, "Source"),
            (r#""Mounts":[{"Type":"tmpfs","TmpfsOptions":{"Options":[["dev"]]}}]"#, "TmpfsOptions"),
            (r#""Secrets":[{"SecretID":"s"}]"#, "Secrets"),
            (r#""CapabilityAdd":["ALL"]"#, "CapabilityAdd=ALL"),
            (r#""Sysctls":{"kernel.core_pattern":"x"}"#, "Sysctls"),
            (r#""Privileges":{"Seccomp":{"Mode":"unconfined"}}"#, "Seccomp"),
            (r#""OomScoreAdj":-1"#, "OomScoreAdj"),
        ] {
            let refused = cluster.check_service(&service(container)).expect_err(container);
            assert!(refused.contains(field), "{refused}");
        }
    }

    #[test]
    fn an_anonymous_volume_is_not_mounted_by_its_name() {
        let name = "3f".repeat(32);
        let split = format!("{}{{{{.Task.Slot}}}}", &name[1..]);
        for source in [&name, &split, "{{.Service.Labels.a}}", "3f{{if false}}-{{end}}", "{{.Service.Name}}f"]
        {
            assert!(may_be_anonymous(source, &name[1..]), "{source}");
        }
        for source in
            ["", "db", "db{{.Task.Slot}}", "{{ .Service.Name }}", "data-{{.Service.Labels.a}}", &name[1..]]
        {
            assert!(!may_be_anonymous(source, "web"), "{source}");
        }
        let spec = service(&format!(r#""Mounts":[{{"Type":"volume","Source":"{name}"}}]"#));
        assert!(Surroundings::default().check_service(&spec).unwrap_err().contains("anonymous"));
    }

    #[test]
    fn only_listeners_beyond_loopback_occupy_a_port() {
        let table = "  sl  local_address rem_address   st\n\
            0: 00000000:08AE 00000000:0000 0A 0\n\
            1: 0100007F:0035 00000000:0000 0A 0\n\
            2: 014DA8C0:C001 024DA8C0:094B 01 0\n\
            3: 00000000000000000000000000000000:3058 00000000000000000000000000000000:0000 0A 0\n\
            4: 00000000000000000000000001000000:0019 00000000000000000000000000000000:0000 0A 0\n";
        assert_eq!(Vec::from_iter(listening_ports(table)), [2222, 12376]);
    }
}
