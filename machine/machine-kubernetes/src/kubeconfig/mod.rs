//! Adds a cluster's context to the user's kubeconfig, selects it, and removes it again. Other entries stay as they are.
//!
//! The context contains no key. It runs rmachine as a credential plugin, which renews the certificate and starts the
//! forwarder when needed, so kubectl still works a year later or after a reboot. An extension field marks the context
//! as ours and names the previously selected context.

#[cfg(test)]
mod tests;
mod yaml;

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_core::driver::DriverError;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use yaml::Node;

use crate::{Result, could_not};

/// The lifetime of a credential. When the credential expires, a long-running client calls rmachine again, which
/// restarts the forwarder if needed.
const CREDENTIAL_LIFE: Duration = Duration::from_secs(300);
const EXEC_API: &str = "client.authentication.k8s.io/v1";
const CURRENT: &str = "current-context";
const LISTS: [&str; 3] = ["clusters", "users", "contexts"];
const EXTENSION: &str = "rmachine";
const MAX_SIZE: u64 = 16 << 20;
const LOCK_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 10 });

/// The details that kubectl needs to connect to a cluster.
pub struct Entry<'a> {
    /// The cluster's name.
    pub cluster: &'a str,
    /// The port on 127.0.0.1.
    pub port: u16,
    /// The CA's certificate, in PEM.
    pub ca: &'a str,
    /// The cluster's [`Directory`](crate::Directory). This path distinguishes clusters that have the same name but are
    /// in different storage paths.
    pub directory: &'a Path,
}

/// A remote API server that is used instead of an [`Entry`]'s local port.
pub struct Remote {
    url: String,
    namespace: Option<String>,
}

impl Remote {
    /// Describes a remote API server. `namespace` becomes the context's namespace, unless the user has chosen a
    /// namespace already.
    #[must_use]
    pub fn new(url: String, namespace: Option<String>) -> Self {
        Self { url, namespace }
    }

    fn forwarder(entry: &Entry<'_>) -> Self {
        Self::new(format!("https://127.0.0.1:{}", entry.port), None)
    }
}

/// Formats a certificate and its key as the `ExecCredential` JSON that kubectl expects from a credential plugin.
#[must_use]
pub fn exec_credential(cert: &str, key: &str) -> String {
    let until =
        (OffsetDateTime::now_utc() + CREDENTIAL_LIFE).format(&Rfc3339).expect("the present has a date");
    let status = json!({"clientCertificateData": cert, "clientKeyData": key, "expirationTimestamp": until});
    json!({"apiVersion": EXEC_API, "kind": "ExecCredential", "status": status}).to_string()
}

/// Returns the name of a cluster's context, and of the entries that it refers to.
#[must_use]
pub fn context_name(cluster: &str) -> String {
    format!("rmachine-{cluster}")
}

/// Returns the files that kubectl reads, from the variables `KUBECONFIG` and `HOME`.
pub fn files(list: Option<OsString>, home: Option<OsString>) -> Result<Vec<PathBuf>> {
    let listed = list.iter().flat_map(std::env::split_paths).filter(|path| !path.as_os_str().is_empty());
    let mut files: Vec<PathBuf> = listed.map(|path| std::path::absolute(&path).unwrap_or(path)).collect();
    if files.is_empty() {
        let home = home.filter(|home| !home.is_empty());
        let none =
            || DriverError::failed("there is no home directory for a kubeconfig").hint("set KUBECONFIG");
        files.push(Path::new(&home.ok_or_else(none)?).join(".kube/config"));
    }
    Ok(files)
}

/// Returns a whole kubeconfig that carries the administrator's certificate and key.
#[must_use]
pub fn standalone(entry: &Entry<'_>, cert: &str, key: &str) -> String {
    standalone_at(entry, &Remote::forwarder(entry), cert, key)
}

/// Returns a whole kubeconfig with this certificate and key, for a remote server.
#[must_use]
pub fn standalone_at(entry: &Entry<'_>, remote: &Remote, cert: &str, key: &str) -> String {
    let mut config = Node::Map(Vec::new());
    let user =
        json!({"client-certificate-data": STANDARD.encode(cert), "client-key-data": STANDARD.encode(key)});
    let name = context_name(entry.cluster);
    add(&mut config, entry, remote, user, json!({"cluster": name, "user": name}));
    config.set(CURRENT, Node::of(&name.into()));
    config.render()
}

/// Writes the context and selects it. `plugin` is the command that prints its credential. Returns the changed files.
///
/// With several files, kubectl takes each named entry, and the selected context, from the first file that defines it.
/// It adds new entries to the first file that exists.
pub fn select(files: &[PathBuf], entry: &Entry<'_>, plugin: &[String]) -> Result<Vec<PathBuf>> {
    select_at(files, entry, &Remote::forwarder(entry), plugin)
}

/// Writes and selects a context as [`select`] does, for a remote server.
pub fn select_at(
    files: &[PathBuf],
    entry: &Entry<'_>,
    remote: &Remote,
    plugin: &[String],
) -> Result<Vec<PathBuf>> {
    let name = context_name(entry.cluster);
    let configs = files.iter().map(|file| read(file)).collect::<Result<Vec<_>>>()?;
    let has_name = |config: &Node| LISTS.iter().any(|list| find(config, list, &name).is_some());
    let index = configs.iter().position(has_name).or_else(|| files.iter().position(|file| file.exists()));
    let index = index.unwrap_or(files.len() - 1);
    if has_name(&configs[index])
        && mark(&configs[index], &name).is_none()
        && is_referred_to(&configs[index], &name)
    {
        let file = files[index].display();
        return Err(DriverError::failed(format!("{file} has an entry `{name}` that rmachine did not add"))
            .hint("rename or delete it, or choose another file with KUBECONFIG"));
    }
    let selecting = configs.iter().position(|config| !config.get(CURRENT).text().is_empty());
    let current = selecting.map_or("", |index| configs[index].get(CURRENT).text());
    let previous = previous(&configs, current).unwrap_or(current);
    let selecting = selecting.map_or(index, |selecting| selecting.min(index));
    change(&files[index], &|config| {
        let exec = json!({"apiVersion": EXEC_API, "command": plugin[0], "args": plugin[1..], "interactiveMode": "Never"});
        let extension = json!({"directory": entry.directory.to_string_lossy(), "previous": previous});
        let mut context = json!({"cluster": name, "user": name, "extensions": [{"name": EXTENSION, "extension": extension}]});
        let namespace =
            find(config, "contexts", &name).map_or("", |it| it.get("context").get("namespace").text());
        if !namespace.is_empty() {
            context["namespace"] = namespace.into();
        }
        add(config, entry, remote, json!({"exec": exec}), context);
    })?;
    change(&files[selecting], &|config| config.set(CURRENT, Node::of(&name.as_str().into())))?;
    Ok(vec![files[index].clone(), files[selecting].clone()])
}

/// If one of rmachine's contexts is selected, switches back to the context that was selected before it. Returns that
/// earlier context's name, which may be empty.
pub fn unselect(files: &[PathBuf]) -> Result<Option<String>> {
    // An unreadable file is treated as having none of our contexts.
    let configs: Vec<Node> = files.iter().map(|file| read(file).unwrap_or(Node::Map(Vec::new()))).collect();
    let Some(index) = configs.iter().position(|it| !it.get(CURRENT).text().is_empty()) else {
        return Ok(None);
    };
    let Some(previous) = previous(&configs, configs[index].get(CURRENT).text()) else { return Ok(None) };
    change(&files[index], &|config| config.set(CURRENT, Node::of(&previous.into())))?;
    Ok(Some(previous.to_owned()))
}

/// Removes a cluster's entries from a file, unless they now belong to the user or to another storage path.
pub fn remove(file: &Path, cluster: &str, directory: &Path) -> Result<()> {
    let name = context_name(cluster);
    if !file.exists() {
        return Ok(());
    }
    change(file, &|config| {
        let ours = mark(config, &name).filter(|mark| Path::new(mark.get("directory").text()) == directory);
        if ours.is_none() && find(config, "contexts", &name).is_some() {
            return;
        }
        let previous = Node::of(&ours.map_or("", |mark| mark.get("previous").text()).into());
        if config.get(CURRENT).text() == name {
            config.set(CURRENT, previous);
        }
        for list in LISTS {
            if find(config, list, &name).is_some() {
                replace(config, list, &name, None);
            }
        }
    })
}

/// Replaces the CA in a cluster's kubeconfig entry, if the entry belongs to this storage path. Does not change which
/// context is selected.
pub fn set_ca(file: &Path, cluster: &str, directory: &Path, ca: &str) -> Result<()> {
    let name = context_name(cluster);
    if mark(&read(file)?, &name).is_none_or(|mark| Path::new(mark.get("directory").text()) != directory) {
        return Ok(());
    }
    change(file, &|config| {
        let Some(mut item) = find(config, "clusters", &name).cloned() else { return };
        let mut server = item.get("cluster").clone();
        server.set("certificate-authority-data", Node::of(&STANDARD.encode(ca).into()));
        item.set("cluster", server);
        replace(config, "clusters", &name, Some(item));
    })
}

fn add(config: &mut Node, entry: &Entry<'_>, remote: &Remote, user: Value, mut context: Value) {
    let name = context_name(entry.cluster);
    for (key, value) in [("apiVersion", "v1"), ("kind", "Config")] {
        if config.get(key).is_null() {
            config.set(key, Node::Plain(value.to_owned()));
        }
    }
    if let (Value::Null, Some(namespace)) = (&context["namespace"], &remote.namespace) {
        context["namespace"] = namespace.as_str().into();
    }
    let cluster = json!({"server": remote.url, "certificate-authority-data": STANDARD.encode(entry.ca)});
    let items = [
        json!({"name": name, "cluster": cluster}),
        json!({"name": name, "user": user}),
        json!({"name": name, "context": context}),
    ];
    for (list, item) in LISTS.into_iter().zip(items) {
        replace(config, list, &name, Some(Node::of(&item)));
    }
}

fn replace(config: &mut Node, list: &str, name: &str, new: Option<Node>) {
    let others = config.get(list).items().iter().filter(|item| item.get("name").text() != name);
    let items = others.cloned().chain(new).collect();
    config.set(list, Node::List(items));
}

fn find<'a>(config: &'a Node, list: &str, name: &str) -> Option<&'a Node> {
    config.get(list).items().iter().find(|item| item.get("name").text() == name)
}

/// Returns whether `name` is in use in the kubeconfig. It is in use if a context has that name. It is also in use if a
/// context not created by rmachine refers to a cluster or user of that name.
///
/// Entries with an unused name may be overwritten. They are leftovers, for example from `kubectl config
/// delete-context`.
fn is_referred_to(config: &Node, name: &str) -> bool {
    config.get("contexts").items().iter().any(|item| {
        let is_ours = mark(config, item.get("name").text()).is_some();
        let refers = ["cluster", "user"].iter().any(|key| item.get("context").get(key).text() == name);
        item.get("name").text() == name || refers && !is_ours
    })
}

/// Returns the extension that marks a context as ours.
fn mark<'a>(config: &'a Node, context: &str) -> Option<&'a Node> {
    Some(find(find(config, "contexts", context)?.get("context"), "extensions", EXTENSION)?.get("extension"))
}

/// Returns the context that was selected before `context`, if `context` is ours.
fn previous<'a>(configs: &'a [Node], context: &str) -> Option<&'a str> {
    configs.iter().find_map(|config| mark(config, context)).map(|mark| mark.get("previous").text())
}

/// Reads a kubeconfig. A missing file counts as empty.
fn read(file: &Path) -> Result<Node> {
    let unusable = |reason: String| {
        DriverError::failed(format!(
            "{} is not a kubeconfig that rmachine can change: {reason}",
            file.display()
        ))
        .hint("repair it, or choose another file with KUBECONFIG")
    };
    match fs::metadata(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Node::Map(Vec::new())),
        Ok(it) if !it.is_file() || it.len() > MAX_SIZE => {
            return Err(unusable("it is not a small regular file".into()));
        }
        _ => {}
    }
    let config = Node::parse(&text_input::read(file).map_err(could_not("read", file))?).map_err(unusable)?;
    match LISTS.iter().find(|list| !config.get(list).is_null() && !matches!(config.get(list), Node::List(_)))
    {
        Some(list) => Err(unusable(format!("`{list}` is not a list"))),
        None => Ok(config),
    }
}

/// Replaces a kubeconfig atomically, under kubectl's lock. The file keeps its owner, and a symbolic link to it stays a
/// link.
fn change(file: &Path, edit: &dyn Fn(&mut Node)) -> Result<()> {
    let parent = file.parent().unwrap_or(file);
    DirBuilder::new().recursive(true).mode(0o700).create(parent).map_err(could_not("create", parent))?;
    let _lock = Lock::take(file)?;
    let old = read(file)?;
    let mut new = old.clone();
    edit(&mut new);
    if new == old {
        return Ok(());
    }
    let real =
        if file.is_symlink() { file.canonicalize().map_err(could_not("follow", file))? } else { file.into() };
    let before = fs::metadata(&real).ok();
    machine_store::write_atomic(&real, new.render().as_bytes(), 0o600).map_err(could_not("change", file))?;
    if let Some(before) = before {
        // Keep the file's owner, which matters under `sudo` with the user's HOME. Errors are ignored, because only root
        // can change the owner.
        let _ = std::os::unix::fs::chown(&real, Some(before.uid()), Some(before.gid()));
    }
    Ok(())
}

/// kubectl's lock: the file `FILE.lock`, which exists while a program changes the kubeconfig.
struct Lock {
    path: PathBuf,
}

impl Lock {
    fn take(file: &Path) -> Result<Self> {
        let mut path = file.as_os_str().to_owned();
        let start = Instant::now();
        path.push(".lock");
        let path = PathBuf::from(path);
        loop {
            match File::create_new(&path) {
                Ok(_) => return Ok(Self { path }),
                Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                    return Err(could_not("create", &path)(error));
                }
                Err(_) if start.elapsed() < LOCK_TIMEOUT => std::thread::sleep(Duration::from_millis(20)),
                Err(_) => {
                    return Err(DriverError::failed(format!(
                        "another program is changing {}",
                        file.display()
                    ))
                    .hint(format!("if none is, remove {}", path.display())));
                }
            }
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // If this fails, the next program that needs the lock reports the leftover file.
        let _ = fs::remove_file(&self.path);
    }
}
