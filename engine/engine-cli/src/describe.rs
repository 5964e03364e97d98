//! Subcommands that describe the engine or a container: version, info, top, port and diff.

use quiet_stdout::{put, say};
use serde_json::{Value, json};

use crate::display::text;
use crate::flags::Options;
use crate::format;
use crate::http::{Body, CliError, Client, escape};

const API: &str = "1.41";

pub(crate) fn version(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let template = options.text("format");
    let own = json!({
        "Version": env!("CARGO_PKG_VERSION"), "ApiVersion": API, "Os": std::env::consts::OS, "Arch": arch(),
    });
    if !template.is_empty() {
        let server = client.json("GET", "/version", Body::None)?;
        format::object(&json!({ "Client": own, "Server": server }), &template)?;
        return Ok(0);
    }
    say!("Client:\n Version:           {}\n API version:       {API}", env!("CARGO_PKG_VERSION"));
    say!(" OS/Arch:           {}/{}", std::env::consts::OS, arch());
    let v = client.json("GET", "/version", Body::None)?;
    say!("\nServer:\n Engine:");
    for (label, value) in [
        ("Version:", text(&v["Version"])),
        (
            "API version:",
            format!("{} (minimum version {})", text(&v["ApiVersion"]), text(&v["MinAPIVersion"])),
        ),
        ("Git commit:", text(&v["GitCommit"])),
        ("Built:", text(&v["BuildTime"])),
        ("OS/Arch:", format!("{}/{}", text(&v["Os"]), text(&v["Arch"]))),
        ("Kernel:", text(&v["KernelVersion"])),
    ] {
        if !value.is_empty() {
            say!("  {label:<17}{value}");
        }
    }
    Ok(0)
}

/// Returns Go's name for this CPU architecture.
fn arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub(crate) fn info(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let i = client.json("GET", "/info", Body::None)?;
    let template = options.text("format");
    if !template.is_empty() {
        format::object(&i, &template)?;
        return Ok(0);
    }
    say!("Client:\n Version:    {}\n\nServer:", env!("CARGO_PKG_VERSION"));
    say!(" Containers: {}", i["Containers"]);
    for (label, key) in
        [("Running", "ContainersRunning"), ("Paused", "ContainersPaused"), ("Stopped", "ContainersStopped")]
    {
        say!("  {label}: {}", i[key]);
    }
    say!(" Images: {}", i["Images"]);
    say!(" Server Version: {}", text(&i["ServerVersion"]));
    say!(" Storage Driver: {}", text(&i["Driver"]));
    for pair in i["DriverStatus"].as_array().into_iter().flatten() {
        say!("  {}: {}", text(&pair[0]), text(&pair[1]));
    }
    for (label, key) in [
        ("Logging Driver", "LoggingDriver"),
        ("Cgroup Driver", "CgroupDriver"),
        ("Cgroup Version", "CgroupVersion"),
    ] {
        say!(" {label}: {}", text(&i[key]));
    }
    put!("{}", swarm(&i["Swarm"]));
    for (label, key) in [
        ("Default Runtime", "DefaultRuntime"),
        ("Kernel Version", "KernelVersion"),
        ("Operating System", "OperatingSystem"),
        ("OSType", "OSType"),
        ("Architecture", "Architecture"),
    ] {
        say!(" {label}: {}", text(&i[key]));
    }
    say!(" CPUs: {}", i["NCPU"]);
    say!(" Total Memory: {}", engine_api::size::binary(i["MemTotal"].as_u64().unwrap_or(0)));
    for (label, key) in [("Name", "Name"), ("ID", "ID"), ("Docker Root Dir", "DockerRootDir")] {
        say!(" {label}: {}", text(&i[key]));
    }
    say!(" Debug Mode: {}", i["Debug"] == true);
    put!("{}", settings(&i));
    say!(" Live Restore Enabled: {}", i["LiveRestoreEnabled"] == true);
    for warning in i["Warnings"].as_array().into_iter().flatten() {
        eprintln!("{}", text(warning));
    }
    Ok(0)
}

fn swarm(swarm: &Value) -> String {
    let mut lines = format!(" Swarm: {}\n", text(&swarm["LocalNodeState"]));
    let id = text(&swarm["NodeID"]);
    let is_manager = swarm["ControlAvailable"] == true;
    if !id.is_empty() {
        lines += &format!("  NodeID: {id}\n  Is Manager: {is_manager}\n");
        if is_manager {
            lines += &format!("  Managers: {}\n  Nodes: {}\n", swarm["Managers"], swarm["Nodes"]);
        }
        lines += &format!("  Node Address: {}\n", text(&swarm["NodeAddr"]));
    }
    lines
}

/// Formats the proxies, labels and registries for `docker info`, omitting those that are not set.
fn settings(info: &Value) -> String {
    let items = |list: &Value| list.as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
    let section = |title: &str, items: Vec<String>| {
        if items.is_empty() { String::new() } else { format!(" {title}:\n  {}\n", items.join("\n  ")) }
    };
    let mut lines = String::new();
    for (label, key) in [("HTTP Proxy", "HttpProxy"), ("HTTPS Proxy", "HttpsProxy"), ("No Proxy", "NoProxy")]
    {
        if let Some(value) = info[key].as_str().filter(|value| !value.is_empty()) {
            lines += &format!(" {label}: {value}\n");
        }
    }
    lines += &section("Labels", items(&info["Labels"]));
    lines += &format!(" Experimental: {}\n", info["ExperimentalBuild"] == true);
    let registries = &info["RegistryConfig"];
    let named = registries["IndexConfigs"].as_object().into_iter().flatten();
    let insecure = named.filter(|(_, index)| index["Secure"] == false).map(|(name, _)| name.clone());
    lines += &section(
        "Insecure Registries",
        insecure.chain(items(&registries["InsecureRegistryCIDRs"])).collect(),
    );
    lines + &section("Registry Mirrors", items(&registries["Mirrors"]))
}

pub(crate) fn top(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let args = options.args();
    let (name, words) = args.split_first().ok_or_else(|| CliError::Usage("no container is named".into()))?;
    let mut path = format!("/containers/{}/top", escape(name));
    if !words.is_empty() {
        path.push_str(&format!("?ps_args={}", escape(&words.join(" "))));
    }
    let answer = client.json("GET", &path, Body::None)?;
    let cells = |row: &Value| row.as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
    let mut table = vec![cells(&answer["Titles"])];
    table.extend(answer["Processes"].as_array().into_iter().flatten().map(cells));
    put!("{}", format::aligned(&table, 20));
    Ok(0)
}

pub(crate) fn port(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = options.arg(0);
    let wanted = options.arg(1);
    let container = client.json("GET", &format!("/containers/{}/json", escape(&name)), Body::None)?;
    let ports = &container["NetworkSettings"]["Ports"];
    let host_address = |binding: &Value| match text(&binding["HostIp"]) {
        ip if ip.contains(':') => format!("[{ip}]:{}", text(&binding["HostPort"])),
        ip => format!("{ip}:{}", text(&binding["HostPort"])),
    };
    if wanted.is_empty() {
        let mut lines = Vec::new();
        for (port, bindings) in ports.as_object().into_iter().flatten() {
            let host_addresses = bindings.as_array().into_iter().flatten().map(host_address);
            let number: u32 = port.split('/').next().and_then(|n| n.parse().ok()).unwrap_or(0);
            lines.extend(host_addresses.map(|host_address| (number, format!("{port} -> {host_address}"))));
        }
        lines.sort();
        lines.iter().for_each(|(_, line)| say!("{line}"));
        return Ok(0);
    }
    let port = if wanted.contains('/') { wanted } else { format!("{wanted}/tcp") };
    match ports[&port].as_array() {
        Some(bindings) if !bindings.is_empty() => {
            bindings.iter().for_each(|binding| say!("{}", host_address(binding)))
        }
        _ => {
            let text = format!("no public port '{port}' published for {name}");
            return Err(CliError::Usage(text));
        }
    }
    Ok(0)
}

pub(crate) fn diff(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let changes =
        client.json("GET", &format!("/containers/{}/changes", escape(&options.arg(0))), Body::None)?;
    for change in changes.as_array().into_iter().flatten() {
        let kind = match change["Kind"].as_u64() {
            Some(0) => "C",
            Some(1) => "A",
            _ => "D",
        };
        say!("{kind} {}", text(&change["Path"]));
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_lists_labels_and_registries() {
        let info = json!({"Labels": ["a=b"], "HttpProxy": "", "RegistryConfig": {
            "IndexConfigs": {"docker.io": {"Secure": true}, "r:5000": {"Secure": false}},
            "InsecureRegistryCIDRs": ["127.0.0.0/8"],
            "Mirrors": null,
        }});
        let expected =
            " Labels:\n  a=b\n Experimental: false\n Insecure Registries:\n  r:5000\n  127.0.0.0/8\n";
        assert_eq!(settings(&info), expected);
    }
}
