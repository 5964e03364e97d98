//! A cluster's recovery key: one file that gives a new workstation everything that the creator's had. It has the CA with
//! its key, so it needs neither a user nor a quorum, and it stays valid until the CA is replaced.
//!
//! The file is a few lines of text followed by PEM, and so it also works as a former CA in the [`keyring`].

use std::net::Ipv4Addr;
use std::path::Path;

use fleet_join::Authority;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;

use crate::kv::Kv;
use crate::routing::Network;
use crate::{authority, cluster, keyring, keys, roster};

const HEADER: &str = "rmachine recovery key, format 1";
/// The empty file in a cluster's directory which says that its keys came from a recovery key.
const USED: &str = "recovered";
/// The limit on the file's size. A key with seven managers has about 1,200 bytes.
const LONGEST_FILE: u64 = 64 * 1024;

/// The contents of a recovery key's file.
pub struct RecoveryKey {
    /// The cluster's name on the workstation that wrote the file.
    pub cluster: MachineName,
    /// The addresses of the members' fleetd when the file was written, as `HOST:PORT`.
    managers: Vec<String>,
    authority: Authority,
}

impl RecoveryKey {
    pub fn read(file: &Path) -> Result<Self, Failure> {
        let invalid = |reason: &str| {
            Failure::new(format!("{} is not a recovery key: {reason}", file.display()))
                .hint("`rmachine cluster recovery-key` writes one")
        };
        if file.metadata().is_ok_and(|it| it.len() > LONGEST_FILE) {
            return Err(invalid("it is too large"));
        }
        let text = text_input::read(file)
            .map_err(|error| Failure::because(format!("could not read {}", file.display()), &error))?;
        Self::parse(&text, file).map_err(|reason| invalid(&reason))
    }

    fn parse(text: &str, source: &Path) -> Result<Self, String> {
        if text.trim_start().lines().next().map(str::trim) != Some(HEADER) {
            return Err(format!("its first line is not `{HEADER}`"));
        }
        let field = |name: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.map(str::trim).ok_or_else(|| format!("it has no line `{name}`"))
        };
        Ok(Self {
            cluster: field("cluster:")?.parse().map_err(|error| format!("{error}"))?,
            managers: field("managers:")?.split_whitespace().map(str::to_owned).collect(),
            authority: keyring::parse(text, source).map_err(|failure| failure.message)?,
        })
    }

    fn text(&self) -> String {
        let ca = self.authority.pair();
        let Self { cluster, managers, .. } = self;
        format!(
            "{HEADER}\ncluster: {cluster}\nmanagers: {}\n{}\n{}",
            managers.join(" "),
            ca.cert.trim_end(),
            ca.key
        )
    }
}

/// Returns whether a file is a recovery key.
pub(crate) fn is_at(file: &Path) -> bool {
    file.is_file() && RecoveryKey::read(file).is_ok()
}

/// Returns whether this storage path has got a cluster's keys from its recovery key, and so stands in for the creator.
pub(crate) fn was_used(context: &Context, name: &MachineName) -> bool {
    context.store.cluster(name).join(USED).exists()
}

/// Writes a cluster's recovery key. An existing file is replaced only if it has the same CA, because an older key may
/// be the only one that opens older backups.
pub fn save(context: &Context, name: &MachineName, file: &Path) -> Result<(), Failure> {
    let record = cluster::load(context, name)?;
    if !record.is_bootstrapped() {
        return Err(Failure::new(format!("cluster `{name}` has no machines yet")).hint("create them first"));
    }
    Network::of(&record).require_reachable(name).map_err(|failure| {
        failure.hint("copy the storage path instead, which also has the machines' disks")
    })?;
    // This picks up a rotation of the CA.
    authority::reach_manager(context, name);
    roster::update(context, name)?;
    let key = RecoveryKey {
        cluster: name.clone(),
        managers: Kv::of(context, name)?.fleet_endpoints().map(|(_, at)| at.to_owned()).collect(),
        authority: keys::load(&keys::authority_pair(context, name)?)?,
    };
    let is_same = |old: RecoveryKey| old.authority.pair().cert == key.authority.pair().cert;
    if machine_store::is_there(file)? && !RecoveryKey::read(file).is_ok_and(is_same) {
        return Err(Failure::new(format!(
            "{} exists, and is not this cluster's present key",
            file.display()
        ))
        .hint("choose another file, and keep an older key for as long as you keep older backups"));
    }
    machine_store::write_atomic(file, key.text().as_bytes(), 0o600)?;
    crate::rotation::exposed::note_recovery_key(context, name);
    Ok(())
}

/// Gives this storage path the cluster's own keys and its machines, under the name `name`. `manager` is the host of a
/// present manager, which is needed if all those in the key are gone.
pub fn log_in(
    context: &Context,
    name: &MachineName,
    key: &RecoveryKey,
    manager: Option<&str>,
) -> Result<(), Failure> {
    let ca = &key.authority.pair().cert;
    let directory = context.store.cluster(name);
    let lock = cluster::lock(context, name)?;
    let is_other = keys::ca_fingerprint(&directory).is_some_and(|own| own != swarm_node::fingerprint(ca));
    if is_other || keys::is_login(&directory) {
        return Err(Failure::new(format!(
            "this storage path has other keys or a login for a cluster `{name}`"
        ))
        .hint(format!(
            "choose another name with --name, or first run `rmachine cluster logout --cluster {name}`"
        )));
    }
    let addresses = manager.map_or_else(|| key.managers.clone(), |host| vec![format!("{host}:{FLEET_PORT}")]);
    let host = super::login::find_manager(&addresses, ca).map_err(|failure| {
        failure.hint(format!(
            "name a present manager with `--manager HOST`; a firewall must admit this workstation to the ports \
             {FLEET_PORT} and {KV_PORT}"
        ))
    })?;
    context.store.make_dir(&directory)?;
    if keys::ca_fingerprint(&directory).is_none() {
        // An interrupted login may have left a key without its certificate.
        crate::leave::remove_file(directory.join("ca-key.pem"))?;
        machine_store::write_atomic(&directory.join(USED), b"", 0o600)?;
        authority::store(&directory, &key.authority)?;
    }
    if cluster::find(context, name)?.is_none() {
        let mut record = cluster::new(name);
        record.network = Ipv4Addr::UNSPECIFIED;
        cluster::save(context, &record)?;
    }
    drop(lock);
    roster::adopt(context, name, &host).or_else(|failure| {
        eprintln!("warning: the list of machines may be out of date: {}", failure.message);
        roster::adopt_without_quorum(context, name, &host)
    })
}

#[test]
fn a_key_is_read_as_an_editor_saves_it_and_a_damaged_one_is_refused() {
    let authority = Authority::create("prod", time::OffsetDateTime::now_utc()).unwrap();
    let key = RecoveryKey {
        cluster: "prod".parse().unwrap(),
        managers: vec!["a:1".into(), "b:1".into()],
        authority,
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("\u{feff}{}", key.text().replace('\n', "\r\n"))).unwrap();
    assert_eq!(RecoveryKey::read(file.path()).unwrap().text(), key.text());
    for damaged in [&key.text()[..key.text().len() - 60], &key.text()[1..], ""] {
        assert!(RecoveryKey::parse(damaged, file.path()).is_err());
    }
}
