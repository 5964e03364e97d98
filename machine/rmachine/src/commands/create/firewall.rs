//! Refuses a new config whose firewall covers only one of IPv4 and IPv6.
//!
//! Only `create` on a terminal refuses. Scripts, `apply` and `reinstall` may need such a config, and get a warning.

use std::io::IsTerminal as _;

use hostos_config::Config;
use machine_control::failure::Failure;

pub(super) fn check(config: &Config) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Ok(());
    }
    let Some((protocol, program)) = unfiltered(config) else { return Ok(()) };
    let hint = format!(
        "add /var/lib/{program}/rules-save, and enable {program}-restore.service; to leave {protocol} open, give \
         that file only the lines `*filter` and `COMMIT`"
    );
    Err(Failure::new(format!("the config's firewall would leave all ports open to {protocol}"))
        .hint(hint)
        .code(Failure::CHECK_FAILED))
}

/// Returns the protocol that has no rules although the other has, and the name of its program.
fn unfiltered(config: &Config) -> Option<(&'static str, &'static str)> {
    // Another config may have the missing rules.
    let children = &config.ignition.config;
    if !children.merge.is_empty() || children.replace.source.is_some() {
        return None;
    }
    let has_rules = |program: &str| {
        config.storage.files.iter().any(|file| file.path == format!("/var/lib/{program}/rules-save"))
    };
    let loads_rules = |program: &str| {
        let unit = format!("{program}-restore.service");
        has_rules(program)
            && config.systemd.units.iter().any(|it| it.name == unit && it.enabled == Some(true))
    };
    if loads_rules("iptables") && !has_rules("ip6tables") {
        return Some(("IPv6", "ip6tables"));
    }
    (loads_rules("ip6tables") && !has_rules("iptables")).then_some(("IPv4", "iptables"))
}

#[test]
fn only_a_firewall_for_one_protocol_is_refused() {
    use serde_json::json;
    for (programs, expected) in [
        (vec![], None),
        (vec!["iptables"], Some("IPv6")),
        (vec!["ip6tables"], Some("IPv4")),
        (vec!["iptables", "ip6tables"], None),
    ] {
        let file = |it: &&str| json!({ "path": format!("/var/lib/{it}/rules-save") });
        let unit = |it: &&str| json!({ "name": format!("{it}-restore.service"), "enabled": true });
        let files = Vec::from_iter(programs.iter().map(file));
        let units = Vec::from_iter(programs.iter().map(unit));
        let config = json!({
            "ignition": { "version": "3.3.0" }, "storage": { "files": files }, "systemd": { "units": units },
        });
        let (config, _) = hostos_config::parse(config.to_string().as_bytes(), "c").unwrap();
        assert_eq!(unfiltered(&config).map(|(protocol, _)| protocol), expected);
    }
}
