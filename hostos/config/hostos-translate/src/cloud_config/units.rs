//! Translates `coreos.units`, `bootcmd`, `runcmd`, and CoreOS's `$private_ipv4` and `$public_ipv4` into units.

use serde_json::json;

use super::{check_keys, flag};
use crate::output::{Output, UNITS};
use crate::yaml::{Node, Place, Result, hint};

const SCRIPTS: &str = "/var/lib/cloud-config";
const PLACEHOLDERS: [&str; 2] = ["$private_ipv4", "$public_ipv4"];

pub(super) fn add(out: &mut Output, root: &Node) -> Result<()> {
    if let Some(coreos) = root.get("coreos") {
        self::coreos(out, coreos)?;
    }
    addresses(out, root)?;
    if let Some(commands) = root.get("bootcmd") {
        script(out, "bootcmd", commands, "Before=docker.service\n", "")?;
    }
    if let Some(commands) = root.get("runcmd") {
        // The script runs after multi-user.target, so that a command may start any unit and wait for it. As with
        // cloud-init, a command that fails or reboots is not repeated.
        let done = format!("{SCRIPTS}/runcmd.started");
        let order = format!("After=multi-user.target\nConditionPathExists=!{done}\n");
        script(out, "runcmd", commands, &order, &format!("ExecStartPre=/usr/bin/touch {done}\n"))?;
    }
    Ok(())
}

fn coreos(out: &mut Output, coreos: &Node) -> Result<()> {
    for (key, node) in coreos.entries()? {
        match key {
            "units" => node.items()?.try_for_each(|node| unit(out, node))?,
            "etcd" | "etcd2" | "fleet" | "flannel" => {
                let error = node.at.error(format!("`coreos.{key}` is not supported"));
                return Err(hint(
                    error,
                    "use `rmachine create --cluster`, or set the daemon's variables in a drop-in",
                ));
            }
            "update" | "locksmith" => out.warnings.push(node.at.warning(format!(
                "`coreos.{key}` has no effect: updates are configured in /etc/rmachine/update.conf"
            ))),
            _ => out.unknown_key(key, node, ["units"].into_iter()),
        }
    }
    Ok(())
}

/// Translates an item of `coreos.units`. The key `runtime` is ignored: CoreOS rewrote runtime units at every boot, so
/// they behaved like permanent units.
fn unit(out: &mut Output, node: &Node) -> Result<()> {
    check_keys(out, node, &["name", "content", "command", "enable", "mask", "runtime", "drop_ins"])?;
    let name = node.require("name")?.text()?;
    let content = node.get("content");
    let drop_ins: Vec<_> = node.get("drop_ins").map(Node::one_or_more).unwrap_or_default();
    if let Some(path) = network_file(name) {
        if let Some(content) = content {
            out.add_file(&path, 0o644, &content.bytes()?, &node.at);
        }
        for drop_in in drop_ins {
            let path = format!("{path}.d/{}", drop_in.require("name")?.text()?);
            out.add_file(&path, 0o644, &drop_in.require("content")?.bytes()?, &drop_in.at);
        }
        return Ok(());
    }
    let unit = out.entry(UNITS, "name", name, &node.at);
    if let Some(content) = content {
        out.set(&format!("{unit}.contents"), content.text()?, &content.at);
    }
    for drop_in in drop_ins {
        check_keys(out, drop_in, &["name", "content"])?;
        let value = json!({ "name": drop_in.require("name")?.text()?, "contents": drop_in.require("content")?.text()? });
        out.push(&format!("{unit}.dropins"), value, &drop_in.at);
    }
    for (key, field) in [("enable", "enabled"), ("mask", "mask")] {
        if flag(node, key)? {
            out.set(&format!("{unit}.{field}"), true, &node.at);
        }
    }
    let Some(command) = node.get("command") else { return Ok(()) };
    match command.text()? {
        "start" | "restart" | "reload-or-restart" => {
            // Add a `Wants=` drop-in to the target, because the unit may have no `[Install]` section.
            let target = out.entry(UNITS, "name", "multi-user.target", &command.at);
            let file = format!("cloud-config-{name}.conf");
            let drop_in = out.entry(&format!("{target}.dropins"), "name", &file, &command.at);
            out.set(&format!("{drop_in}.contents"), format!("[Unit]\nWants={name}\n"), &command.at);
            if content.is_none() && !name.contains('@') {
                // Enabling the unit causes a warning if the unit does not exist.
                out.set(&format!("{unit}.enabled"), true, &command.at);
            }
        }
        "stop" => out.set(&format!("{unit}.enabled"), false, &command.at),
        // Units start after the config is applied, so they have its settings.
        "reload" | "try-restart" | "reload-or-try-restart" => {}
        other => return Err(command.at.error(format!("`{other}` is not a valid command"))),
    }
    Ok(())
}

fn network_file(unit: &str) -> Option<String> {
    let is_network = matches!(unit.rsplit_once('.'), Some((_, "network" | "netdev" | "link")));
    is_network.then(|| format!("/etc/systemd/network/{unit}"))
}

fn script(out: &mut Output, name: &str, commands: &Node, order: &str, prepare: &str) -> Result<()> {
    let mut text = String::from("#!/bin/sh\n");
    for command in commands.items()? {
        if command.is_list() {
            let words = command.items()?.map(|word| word.text().map(quote)).collect::<Result<Vec<_>>>()?;
            text += &words.join(" ");
        } else {
            text += command.text()?;
        }
        text.push('\n');
    }
    out.add_file(&format!("{SCRIPTS}/{name}"), 0o700, text.as_bytes(), &commands.at);
    let contents = format!(
        "[Unit]\nDescription={name} of the cloud-config\n{order}\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         KillMode=process\n{prepare}ExecStart=/bin/sh {SCRIPTS}/{name}\n\n[Install]\nWantedBy=multi-user.target\n"
    );
    add_service(out, name, &contents, &commands.at);
    Ok(())
}

fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn add_service(out: &mut Output, name: &str, contents: &str, at: &Place) {
    out.push(
        UNITS,
        json!({ "name": format!("cloud-config-{name}.service"), "enabled": true, "contents": contents }),
        at,
    );
}

/// Adds a unit that replaces `$private_ipv4` and `$public_ipv4` before other units start, since only the machine knows
/// its addresses. The unit is added only if the config has a `coreos` section, because in a config for cloud-init the
/// two names are ordinary shell variables.
fn addresses(out: &mut Output, root: &Node) -> Result<()> {
    let has_placeholder =
        |node: &&Node| node.text().is_ok_and(|text| PLACEHOLDERS.iter().any(|it| text.contains(it)));
    let mut found = Vec::new();
    for file in list(root.get("write_files")) {
        if let Some(content) = file.get("content").filter(has_placeholder) {
            found.push((file.require("path")?.text()?.to_owned(), &content.at));
        }
    }
    let Some(coreos) = root.get("coreos") else {
        let message =
            "`$private_ipv4` and `$public_ipv4` are only replaced in a config that has a `coreos` section";
        out.warnings.extend(found.iter().map(|(_, at)| at.warning(message)));
        return Ok(());
    };
    for unit in list(coreos.get("units")) {
        let name = unit.require("name")?.text()?;
        let path = network_file(name).unwrap_or_else(|| format!("/etc/systemd/system/{name}"));
        for drop_in in list(unit.get("drop_ins")) {
            if let Some(content) = drop_in.get("content").filter(has_placeholder) {
                found.push((format!("{path}.d/{}", drop_in.require("name")?.text()?), &content.at));
            }
        }
        found.extend(unit.get("content").filter(has_placeholder).map(|content| (path, &content.at)));
    }
    if let Some((_, at)) = found.iter().find(|(path, _)| path.starts_with("/etc/systemd/network/")) {
        return Err(
            at.error("`$private_ipv4` and `$public_ipv4` are not known before the network is configured")
        );
    }
    let Some((_, at)) = found.first() else { return Ok(()) };
    let paths: Vec<_> = found.iter().map(|(path, _)| quote(path)).collect();
    let text = format!(
        "#!/bin/sh\nset -eu\n. /run/metadata/flatcar\n\
         sed -i -e \"s/[$]private_ipv4/$COREOS_PRIVATE_IPV4/g\" -e \"s/[$]public_ipv4/$COREOS_PUBLIC_IPV4/g\" {}\n\
         systemctl daemon-reload\ntouch {SCRIPTS}/addresses.done\n",
        paths.join(" ")
    );
    out.add_file(&format!("{SCRIPTS}/addresses"), 0o700, text.as_bytes(), at);
    let contents = format!(
        "[Unit]\nDescription=Addresses in the files of the cloud-config\nDefaultDependencies=no\n\
         Wants=coreos-metadata.service\nAfter=coreos-metadata.service local-fs.target\nBefore=basic.target\n\
         ConditionPathExists=!{SCRIPTS}/addresses.done\n\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart=/bin/sh {SCRIPTS}/addresses\n\n[Install]\nWantedBy=multi-user.target\n"
    );
    add_service(out, "addresses", &contents, at);
    Ok(())
}

fn list(node: Option<&Node>) -> Vec<&Node> {
    node.map(Node::one_or_more).unwrap_or_default()
}
