//! Builds a new machine's Ignition config from its keys and options.
//!
//! The config is plain JSON of spec 3.3.0, and that format is the only contract between the machine and the
//! workstation. `hostos-config` merges a user's config into it.

use engine_options::Kind;
use machine_types::{EngineOptions, MachineName};
use serde_json::{Map, Value, json};
use uuid::Uuid;

/// Spec version of the configs made here.
pub const SPEC_VERSION: &str = "3.3.0";

/// Keys and options that become a config.
#[derive(Clone, Debug)]
pub struct Identity<'a> {
    /// The machine's name, which becomes the host name.
    pub name: &'a MachineName,
    /// The machine id, by which the journal and fleet identify the machine.
    pub id: Uuid,
    /// Name of the driver, for the engine's `provider` label.
    pub driver: &'a str,
    /// The engine's options.
    pub engine: &'a EngineOptions,
    /// The port on which the engine listens in the machine.
    pub engine_port: u16,
    /// The CA whose clients the engine accepts, in PEM.
    pub ca: &'a str,
    /// The keys with which the machine authenticates itself to clients.
    pub keys: Keys<'a>,
    /// The login user, who is created if the image has no such user.
    pub ssh_user: &'a str,
    /// The login user's key, as one `authorized_keys` line.
    pub ssh_authorized_key: &'a str,
}

/// The keys with which a machine's engine and ssh server authenticate themselves.
#[derive(Clone, Copy, Debug)]
pub enum Keys<'a> {
    /// Keys that were generated for the machine in advance. Only for configs that are delivered confidentially.
    Made {
        /// The engine's certificate, PEM.
        server_cert: &'a str,
        /// The engine's private key, in PEM.
        server_key: &'a str,
        /// The ssh server's key, in OpenSSH's format.
        ssh_host_key: &'a str,
    },
    /// Keys that the machine generates itself. The ssh host key is generated at the ssh server's first start, and the
    /// engine's key by the unit named in `after`.
    OnBoard {
        /// Where the engine's certificate will be.
        cert: &'a str,
        /// Where the engine's key will be.
        key: &'a str,
        /// The unit that creates the certificate and the key.
        after: &'a str,
    },
}

/// Builds the machine's own config.
#[must_use]
pub fn config(identity: &Identity<'_>) -> Value {
    let mut engine = daemon_json(identity.driver, identity.engine, identity.engine_port);
    if let Keys::OnBoard { cert, key, .. } = identity.keys {
        engine["tlscert"] = json!(cert);
        engine["tlskey"] = json!(key);
    }
    let mut files = vec![
        file("/etc/hostname", 0o644, &format!("{}\n", identity.name.host_name())),
        file("/etc/machine-id", 0o444, &format!("{}\n", identity.id.simple())),
        file("/etc/docker/ca.pem", 0o644, identity.ca),
        file("/etc/docker/daemon.json", settings_mode(&pretty(&engine)), &pretty(&engine)),
    ];
    match identity.keys {
        Keys::Made { server_cert, server_key, ssh_host_key } => files.extend([
            file("/etc/docker/server.pem", 0o644, server_cert),
            file("/etc/docker/server-key.pem", 0o600, server_key),
            file("/etc/ssh/ssh_host_ed25519_key", 0o600, ssh_host_key),
        ]),
        Keys::OnBoard { after, .. } => {
            let contents = format!("[Unit]\nAfter={after}\n");
            files.push(file("/etc/systemd/system/docker.service.d/20-keys.conf", 0o644, &contents));
        }
    }
    let mut config = json!({
        "ignition": { "version": SPEC_VERSION },
        // rmachine itself logs in as `root` to renew certificates.
        "passwd": { "users": [
            { "name": "core", "sshAuthorizedKeys": [identity.ssh_authorized_key.trim()] },
            { "name": "root", "sshAuthorizedKeys": [identity.ssh_authorized_key.trim()] },
        ]},
    });
    if !["core", "root"].contains(&identity.ssh_user)
        && let Some(users) = config["passwd"]["users"].as_array_mut()
    {
        // The groups that `core` is in.
        users.push(json!({
            "name": identity.ssh_user, "groups": ["sudo", "systemd-journal", "docker"],
            "sshAuthorizedKeys": [identity.ssh_authorized_key.trim()],
        }));
    }
    if !identity.engine.env.is_empty() {
        let (drop_in, private) = engine_environment_files(&identity.engine.env);
        files.push(file("/etc/systemd/system/docker.service.d/10-environment.conf", 0o644, &drop_in));
        files.extend(private.map(|contents| file(PRIVATE_ENVIRONMENT, 0o600, &contents)));
    }
    config["storage"] = json!({ "files": files });
    config
}

/// Builds the engine's `daemon.json` from the user's options.
#[must_use]
pub fn daemon_json(driver: &str, engine: &EngineOptions, port: u16) -> Value {
    let mut labels = engine.labels.clone();
    labels.push(format!("provider={driver}"));
    let mut config = json!({
        "hosts": ["unix:///var/run/docker.sock", format!("tcp://0.0.0.0:{port}")],
        "tlsverify": true,
        "tlscacert": "/etc/docker/ca.pem",
        "tlscert": "/etc/docker/server.pem",
        "tlskey": "/etc/docker/server-key.pem",
        "labels": labels,
    });
    if !engine.insecure_registry.is_empty() {
        config["insecure-registries"] = json!(engine.insecure_registry);
    }
    if !engine.registry_mirror.is_empty() {
        config["registry-mirrors"] = json!(engine.registry_mirror);
    }
    if !engine.storage_driver.is_empty() {
        config["storage-driver"] = json!(engine.storage_driver);
    }
    let object = config.as_object_mut().expect("it was made as an object");
    for flag in &engine.arbitrary_flags {
        add_flag(object, flag);
    }
    config
}

/// The engine settings that users cannot override: which clients the engine accepts, and how it authenticates itself.
pub const FIXED: [&str; 5] = hostos_config::engine_settings::FIXED;

/// Merges the user's daemon.json into the machine's. Lists and maps are joined, so that our `hosts` and `labels` stay.
/// The TLS settings never change. For everything else, the user's value wins.
pub fn merge_settings(own: &mut Value, user: &Map<String, Value>) {
    if let Some(own) = own.as_object_mut() {
        hostos_config::engine_settings::join(own, user);
    }
}

/// Replaces the contents of a file in a config that this module built.
pub fn set_contents(config: &mut Value, path: &str, contents: &str) {
    let files = config["storage"]["files"].as_array_mut();
    if let Some(file) = files.into_iter().flatten().find(|file| file["path"] == *path) {
        file["contents"]["source"] = json!(data_url(contents));
        if settings_mode(contents) == 0o600 {
            file["mode"] = json!(0o600);
        }
    }
}

/// Translates an engine flag, written as `flag=value` or `--flag=value`, into a daemon.json setting and adds it to
/// `config`. An unknown flag is passed on for the engine to reject. rmachine checks flags when it creates a machine,
/// but a record may be older than that check.
fn add_flag(config: &mut Map<String, Value>, text: &str) {
    let text = text.trim_start_matches("--");
    let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
    let option = engine_options::by_flag(name).filter(|option| !option.key.is_empty());
    let read = option.and_then(|option| {
        let switch = if option.kind == Kind::Bool { "true" } else { "" };
        Some((option.key, engine_options::read(option, &[value.unwrap_or(switch)]).ok()?))
    });
    let (key, value) = read.unwrap_or_else(|| (name, json!(value.unwrap_or("true"))));
    match (config.get_mut(key), value) {
        (Some(Value::Array(all)), Value::Array(more)) => all.extend(more),
        (Some(Value::Object(all)), Value::Object(more)) => {
            for (name, value) in more {
                match (all.get_mut(&name), value) {
                    (Some(Value::Object(inner)), Value::Object(more)) => inner.extend(more),
                    (_, value) => {
                        all.insert(name, value);
                    }
                }
            }
        }
        (_, value) => {
            config.insert(key.to_owned(), value);
        }
    }
}

/// Returns the mode for a file of engine settings. A file that may hold a URL with a password is readable only by root.
#[must_use]
pub fn settings_mode(contents: &str) -> u32 {
    if contents.contains('@') { 0o600 } else { 0o644 }
}

/// The file with the engine's variables, if one of them may hold a password.
pub const PRIVATE_ENVIRONMENT: &str = "/etc/docker/rmachine.env";

/// Returns the drop-in for these variables, and the contents of [`PRIVATE_ENVIRONMENT`] if that file is needed. A password
/// cannot be in the drop-in, because `systemctl show` prints a unit's `Environment=` to every user.
#[must_use]
pub fn engine_environment_files(env: &[String]) -> (String, Option<String>) {
    if !env.iter().any(|pair| pair.contains('@')) {
        return (engine_environment(env), None);
    }
    let mut contents = String::new();
    for (name, value) in env.iter().filter_map(|pair| pair.split_once('=')) {
        let escaped = ['\\', '"', '`', '$']
            .iter()
            .fold(value.to_owned(), |text, c| text.replace(*c, &format!("\\{c}")));
        contents.push_str(&format!("{name}=\"{escaped}\"\n"));
    }
    (format!("[Service]\nEnvironmentFile=-{PRIVATE_ENVIRONMENT}\n"), Some(contents))
}

/// Returns the drop-in that gives the engine these variables.
#[must_use]
pub fn engine_environment(env: &[String]) -> String {
    let mut unit = String::from("[Service]\n");
    for pair in env {
        let escaped = pair.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
        unit.push_str(&format!("Environment=\"{escaped}\"\n"));
    }
    unit
}

pub(crate) fn file(path: &str, mode: u32, contents: &str) -> Value {
    json!({
        "path": path,
        "mode": mode,
        "overwrite": true,
        "contents": { "source": data_url(contents) },
    })
}

/// Encodes a text as a `data:` URL (RFC 2397), escaped as RFC 3986 requires.
#[must_use]
pub fn data_url(contents: &str) -> String {
    let mut url = String::from("data:,");
    for byte in contents.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/+=:@!$()*;".contains(&byte) {
            url.push(char::from(byte));
        } else {
            url.push_str(&format!("%{byte:02X}"));
        }
    }
    url
}

fn pretty(value: &Value) -> String {
    let mut text = serde_json::to_string_pretty(value).expect("a JSON value prints");
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_flags_reach_the_engine_under_their_names_in_daemon_json() {
        let engine = EngineOptions {
            arbitrary_flags: vec![
                "dns=8.8.8.8".into(),
                "log-opt=max-size=10m".into(),
                "log-driver=json-file".into(),
                "debug".into(),
                "mtu=1400".into(),
                "storage-opt=a=b".into(),
                "default-ulimit=nofile=1024:2048".into(),
                "default-network-opt=bridge=a=1".into(),
                "default-network-opt=bridge=b=2".into(),
            ],
            labels: vec!["zone=a".into()],
            insecure_registry: vec!["10.0.0.1:5000".into()],
            ..EngineOptions::default()
        };
        let config = daemon_json("qemu", &engine, 2376);
        assert_eq!(config["dns"], json!(["8.8.8.8"]));
        assert_eq!(config["log-opts"], json!({"max-size": "10m"}));
        assert_eq!(config["log-driver"], "json-file");
        assert_eq!(config["debug"], true);
        assert_eq!(config["mtu"], 1400);
        assert_eq!(config["storage-opts"], json!(["a=b"]));
        assert_eq!(config["default-ulimits"], json!(["nofile=1024:2048"]));
        assert_eq!(config["default-network-opts"], json!({"bridge": {"a": "1", "b": "2"}}));
        assert_eq!(config["labels"], json!(["zone=a", "provider=qemu"]));
        assert_eq!(config["insecure-registries"], json!(["10.0.0.1:5000"]));
        assert_eq!(config["tlsverify"], true);
    }

    #[test]
    fn a_users_settings_join_the_machines_own() {
        let mut own = daemon_json("qemu", &EngineOptions::default(), 2376);
        let user = json!({
            "hosts": ["tcp://127.0.0.1:2375"], "labels": ["a=b", "provider=qemu"], "tlsverify": false,
            "log-opts": {"max-size": "10m"}, "debug": true,
        });
        merge_settings(&mut own, user.as_object().expect("an object"));
        assert_eq!(own["hosts"].as_array().map(Vec::len), Some(3));
        assert_eq!(own["labels"], json!(["provider=qemu", "a=b"]));
        assert_eq!((&own["tlsverify"], &own["debug"]), (&json!(true), &json!(true)));
        assert_eq!(own["log-opts"], json!({"max-size": "10m"}));
    }

    #[test]
    fn secrets_of_a_machine_are_readable_by_root_only() {
        let name = "w1".parse().expect("a name");
        let engine = EngineOptions { env: vec!["A=b \"c\" 5%".into()], ..EngineOptions::default() };
        let config = config(&Identity {
            name: &name,
            id: Uuid::from_u128(1),
            driver: "qemu",
            engine: &engine,
            engine_port: 2376,
            ca: "CA",
            keys: Keys::Made { server_cert: "CERT", server_key: "KEY", ssh_host_key: "HOST" },
            ssh_user: "ada",
            ssh_authorized_key: "ssh-ed25519 AAAA\n",
        });
        let files = config["storage"]["files"].as_array().expect("files");
        for file in files {
            let secret = ["/etc/docker/server-key.pem", "/etc/ssh/ssh_host_ed25519_key"]
                .contains(&file["path"].as_str().expect("a path"));
            assert_eq!(file["mode"] == 0o600, secret, "{file}");
        }
        assert_eq!(config["passwd"]["users"][0]["sshAuthorizedKeys"][0], "ssh-ed25519 AAAA");
        let environment = files.last().expect("the last")["contents"]["source"].as_str().expect("a source");
        assert!(environment.contains("A=b%20%5C%22c%5C%22%205%25%25"), "{environment}");
    }

    #[test]
    fn a_password_stays_out_of_the_engines_unit() {
        let (drop_in, private) = engine_environment_files(&[r#"P=http://a:"$\%@p"#.into(), "Q=".into()]);
        assert_eq!(drop_in, "[Service]\nEnvironmentFile=-/etc/docker/rmachine.env\n");
        assert_eq!(Vec::from_iter(private.unwrap().lines()), [r#"P="http://a:\"\$\\%@p""#, r#"Q="""#]);
    }

    #[test]
    fn data_urls_escape_what_urls_cannot_hold() {
        assert_eq!(data_url("a b\n%é"), "data:,a%20b%0A%25%C3%A9");
    }
}
