//! Builds an Ignition config that any number of machines can share. `fleet-discover` describes how the machines use it.
//!
//! The settings of a new cluster are kept in `clusters/NAME/discovery/` until `adoption` has found the cluster.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use fleet_discover::Settings;
use fleet_join::JoinToken;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::cluster::Cluster;
use machine_core::ignition::{SPEC_VERSION, data_url};
use machine_ssh::KeyPair;
use machine_store::{is_there, write_atomic};
use machine_types::MachineName;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::hints::Hints;
use crate::kv::Kv;
use crate::{authority, cluster};

pub(super) const SETTINGS: &str = "settings.json";
pub(super) const URL: &str = "url";
pub(super) const LOGIN_KEY: &str = "id_ed25519";
const DEFAULT_MANAGERS: usize = 3;
const DEFAULT_LIFE: Duration = Duration::from_secs(24 * 3600);
const SETTINGS_ON_MACHINE: &str = "/etc/fleet/discovery.json";

pub(super) fn directory(context: &Context, name: &MachineName) -> PathBuf {
    context.store.cluster(name).join("discovery")
}

/// Returns a cluster's discovery settings if its shared config has been written but this storage path has not yet
/// recorded any member.
pub(super) fn pending(context: &Context, name: &MachineName) -> Result<Option<Settings>, Failure> {
    let path = directory(context, name).join(SETTINGS);
    if !is_there(&path)? || cluster::find(context, name)?.is_some_and(|record| record.is_bootstrapped()) {
        return Ok(None);
    }
    Settings::load(&path).map(Some).map_err(|error| Failure::new(format!("{error:#}")))
}

/// Returns the Ignition config with which machines form this cluster, or join the cluster if it already exists. The
/// config's secret is valid for `life`.
pub fn shared_config(
    context: &Context,
    name: &MachineName,
    url: &str,
    managers: Option<usize>,
    life: Option<Duration>,
) -> Result<Value, Failure> {
    let hints = Hints::read(context, url)?;
    require_reachable(&hints)?;
    let expires = (OffsetDateTime::now_utc() + life.unwrap_or(DEFAULT_LIFE)).unix_timestamp();
    let mut settings = Settings::new(name.host_name(), managers.unwrap_or(DEFAULT_MANAGERS), expires);
    match &hints.token {
        Some(token) => settings.token = Some(token.clone()),
        None => settings.addresses.clone_from(&hints.addresses),
    }
    super::adopt_formed(context, Some(name));
    let lock = cluster::lock(context, name)?;
    if let Some(record) = cluster::find(context, name)? {
        drop(lock);
        if managers.is_some() {
            return Err(Failure::new(format!(
                "cluster `{name}` exists, so further machines join as workers"
            ))
            .hint("leave out `--managers`; `docker node promote` makes a worker a manager")
            .code(Failure::MISUSED));
        }
        invite(context, &record, &mut settings, life.unwrap_or(DEFAULT_LIFE))?;
        return Ok(ignition(&settings, None));
    }
    settings.check().map_err(|error| {
        Failure::new(error.to_string())
            .hint("list more machines, or lower `--managers`")
            .code(Failure::CHECK_FAILED)
    })?;
    let directory = directory(context, name);
    let public_key = directory.join(LOGIN_KEY).with_extension("pub");
    if let Some(first) = pending(context, name)? {
        // Reuse the pending config, because a second secret would create a second cluster with this name.
        let terms = |it: &Settings| (it.managers, it.addresses.clone(), it.token.clone());
        if first.is_expired() || terms(&first) != terms(&settings) {
            let problem =
                if first.is_expired() { "an expired config" } else { "a config with other settings" };
            return Err(Failure::new(format!("cluster `{name}` has {problem}, and has not been adopted")).hint(format!(
                "if machines have booted with it, run `rmachine discovery adopt --cluster {name}`; otherwise discard it \
                 with `rmachine cluster rm --cluster {name}`"
            )));
        }
        eprintln!("note: cluster `{name}` has a config already; this one has the same secret and expiry");
        settings = first;
    } else {
        hints.require_unused(None)?;
        require_own_token(context, &settings)?;
        let key = KeyPair::generate("rmachine")
            .map_err(|error| Failure::because("could not create an ssh key", &error))?;
        context.store.make_dir(&directory)?;
        write_atomic(&directory.join(LOGIN_KEY), key.private.as_bytes(), 0o600)?;
        write_atomic(&public_key, key.public.as_bytes(), 0o644)?;
        write_atomic(&directory.join(URL), url.as_bytes(), 0o600)?;
        write_atomic(&directory.join(SETTINGS), json!(settings).to_string().as_bytes(), 0o600)?;
    }
    Ok(ignition(&settings, Some(&String::from_utf8_lossy(&machine_store::read(&public_key)?))))
}

/// Fails if the pending config of another cluster already has this discovery token. The discovery service cannot check
/// that, because it learns which cluster a token belongs to only when the cluster's first machine boots.
fn require_own_token(context: &Context, settings: &Settings) -> Result<(), Failure> {
    if settings.token.is_none() {
        return Ok(());
    }
    for entry in std::fs::read_dir(context.store.root().join("clusters")).into_iter().flatten().flatten() {
        let Ok(other) = entry.file_name().to_string_lossy().parse() else { continue };
        if pending(context, &other).ok().flatten().is_some_and(|theirs| theirs.token == settings.token) {
            return Err(Failure::new(format!("the token is in the config of cluster `{other}` already"))
                .hint("create another with `rmachine discovery create`")
                .code(Failure::CHECK_FAILED));
        }
    }
    Ok(())
}

fn require_reachable(hints: &Hints) -> Result<(), Failure> {
    let Some(token) = &hints.token else { return Ok(()) };
    let (host, port) = token.endpoint().map_err(|error| Failure::new(format!("{error:#}")))?;
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    if host == "localhost" || address.is_ok_and(|it| it.is_loopback() || it.is_unspecified()) {
        return Err(Failure::new(format!("other computers cannot reach the token service at {host}:{port}"))
            .hint(format!("run `rmachine discovery serve --plain --listen ADDRESS:{port}` with an address on their network"))
            .code(Failure::CHECK_FAILED));
    }
    Ok(())
}

/// Replaces a cluster's worker token with a token that expires after `life`, and puts the new token and the managers'
/// addresses into the settings.
fn invite(
    context: &Context,
    record: &Cluster,
    settings: &mut Settings,
    life: Duration,
) -> Result<(), Failure> {
    let name = &record.name;
    if record.members.is_empty() {
        return Err(Failure::new(format!("cluster `{name}` has no machine that could admit others"))
            .hint(format!("remove it with `rmachine cluster rm --cluster {name}`, and run this again")));
    }
    crate::routing::Network::of(record).require_reachable(name).map_err(|failure| {
        failure
            .hint("name a new cluster, or one whose machines are on the network")
            .code(Failure::CHECK_FAILED)
    })?;
    // This call picks up any rotation of the CA. If no manager answers, the next request reports why.
    authority::reach_manager(context, name);
    let token: JoinToken = Kv::of(context, name)?.rotate_worker_token(life)?;
    eprintln!(
        "note: cluster `{name}` has a new worker token; earlier tokens and configs admit no more workers"
    );
    settings.secret = token.secret.0;
    settings.authority = Some(token.authority.iter().map(|byte| format!("{byte:02x}")).collect());
    for manager in record.members.values().filter(|member| !member.worker) {
        if !settings.addresses.contains(&manager.address) {
            settings.addresses.push(manager.address);
        }
    }
    Ok(())
}

fn ignition(settings: &Settings, login_key: Option<&str>) -> Value {
    // sshd creates its host key when it starts.
    let unit = format!(
        "[Unit]\nDescription=Discovery of the cluster\nAfter=network-online.target\n\
         Wants=network-online.target sshd.service\n\n\
         [Service]\nExecStart=/usr/bin/fleetctl discover {SETTINGS_ON_MACHINE}\nStandardOutput=journal+console\n\
         Restart=on-failure\nRestartSec=60\n\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    let source = data_url(&json!(settings).to_string());
    let mut config = json!({
        "ignition": { "version": SPEC_VERSION },
        "storage": {
            // If this directory exists at boot, the image gives the user `core` access to it.
            "directories": [{ "path": "/var/lib/fleet/tls", "mode": 0o755 }],
            "files": [{ "path": SETTINGS_ON_MACHINE, "mode": 0o600, "overwrite": true, "contents": { "source": source } }],
        },
        "systemd": { "units": [{ "name": "fleet-discover.service", "enabled": true, "contents": unit }] },
    });
    if let Some(key) = login_key {
        config["passwd"] = json!({ "users": [{ "name": "root", "sshAuthorizedKeys": [key.trim()] }] });
    }
    config
}
