//! Collects the mounts of all services, and decides which paths of the workstation become volumes.
//!
//! That decision concerns the whole project. If one service writes to `./data` and another reads `./data/public`, both
//! must get the same volume, although the second mount alone would travel as a copy.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde_json::{Value, json};

use crate::fields::{entries, items, text};
use crate::mounts::is_system;
use crate::project::{Project, unescape};
use crate::{Entry, Files, Origin, Volume};

/// The endings of files that an application writes to.
const DATA_FILES: &str = ".db .sqlite .sqlite3 .rdb .log acme.json";
/// The endings of names that are meant to be files. Compose would create a directory in the place of a missing one.
const OTHER_FILES: &str = ".cfg .cnf .conf .crt .env .ini .json .key .pem .php .properties .py .sh .sql .toml .txt \
    .xml .yaml .yml Caddyfile";

/// The endings of a program's source files.
const SOURCE_FILES: &str =
    ".c .cjs .cpp .cs .ex .go .java .js .jsx .kt .mjs .php .py .rb .rs .svelte .ts .tsx .vue";

/// The mounts of each service, by its key.
pub(crate) struct Mounts(BTreeMap<String, Vec<Mount>>);

#[derive(Clone)]
pub(crate) struct Mount {
    /// The place in the Compose file.
    pub(crate) path: String,
    /// The entry of `volumes` in Compose's model.
    pub(crate) model: Value,
    /// The source, if it is on the workstation.
    pub(crate) local: Option<Local>,
}

#[derive(Clone)]
pub(crate) struct Local {
    pub(crate) path: PathBuf,
    /// The path from the project's directory or from `~`, which is the same on every workstation.
    pub(crate) portable: String,
    pub(crate) entry: Entry,
}

impl Local {
    /// The portable path in characters that are valid in the names of volumes and configs.
    pub(crate) fn slug(&self) -> String {
        let part = |part| match part {
            "." => None,
            ".." => Some("up"),
            "~" => Some("home"),
            _ => Some(part),
        };
        let parts: Vec<_> = self.portable.split('/').filter_map(part).collect();
        let slug = parts.join("-").replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "-");
        if slug.is_empty() { "project".to_owned() } else { slug }
    }

    /// Whether this path holds sources of an image that is built from `context`. A directory within the context may
    /// also be one for data.
    pub(crate) fn holds_sources(&self, context: &Path, files: &dyn Files) -> bool {
        let has_source_file = || files.sample(&self.path).iter().any(|file| has_ending(file, SOURCE_FILES));
        context.starts_with(&self.path)
            || context.is_absolute() && self.path.starts_with(context) && has_source_file()
    }

    /// Whether a writable mount of this path holds data. Most single files are settings whose mount only lacks `:ro`.
    fn holds_data(&self) -> bool {
        match self.entry {
            Entry::Directory | Entry::Missing => true,
            Entry::File { size, .. } => size == 0 || has_ending(&self.path, DATA_FILES),
            Entry::Other => false,
        }
    }
}

impl Mounts {
    /// Collects the mounts, and adds a volume to the deployment for each outermost writable path.
    pub(crate) fn of(project: &mut Project<'_>) -> Self {
        let as_written = unescape(&project.options.as_written);
        let mut mounts = Self(BTreeMap::new());
        for (key, service) in entries(&project.model["services"]) {
            let mut own = Vec::new();
            for (index, model) in items(&service["volumes"]).iter().enumerate() {
                let path = format!("services.{key}.volumes.{index}");
                let mut model = model.clone();
                let mut written = &as_written["services"][key]["volumes"][index]["source"];
                // A named volume can be another spelling of a bind mount.
                let volume = text(&model["source"]);
                let options = &project.model["volumes"][&volume]["driver_opts"];
                let device = &as_written["volumes"][&volume]["driver_opts"]["device"];
                let is_bound = text(&options["o"]).split(',').any(|option| option == "bind");
                if model["type"] == "volume" && is_bound && text(device).starts_with(['.', '~']) {
                    let subpath = text(&model["volume"]["subpath"]);
                    model["type"] = "bind".into();
                    model["bind"] = json!({});
                    model["source"] = format!("{}/{subpath}", text(&options["device"])).into();
                    written = device;
                }
                let local =
                    if model["type"] == "bind" { locate(project, &model, written, &path) } else { None };
                own.push(Mount { path, model, local });
            }
            mounts.0.insert(key.to_owned(), own);
        }
        for (key, _) in entries(&project.model["services"]) {
            mounts.inherit(project, key, &mut Vec::new());
        }
        mounts.add_volumes(project);
        mounts
    }

    pub(crate) fn of_service(&self, key: &str) -> &[Mount] {
        self.0.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns the key of another service that mounts a path of the machine around or within that of `mount`, if one of
    /// the two writes to it.
    pub(crate) fn sharer(&self, key: &str, mount: &Mount) -> Option<&str> {
        let source_of = |it: &Mount| {
            let source = text(&it.model["source"]);
            (it.model["type"] == "bind" && it.local.is_none() && !is_system(&source))
                .then(|| PathBuf::from(source))
        };
        let own = source_of(mount)?;
        let shares = |other: &Mount| {
            let is_written = [mount, other].iter().any(|it| it.model["read_only"] != true);
            is_written && source_of(other).is_some_and(|its| its.starts_with(&own) || own.starts_with(&its))
        };
        let mut others = self.0.iter().filter(|(other, _)| *other != key);
        others.find(|(_, mounts)| mounts.iter().any(shares)).map(|(other, _)| other.as_str())
    }

    /// Gives a service the mounts of those in its `volumes_from`. `visited` ends a cycle, which the order reports.
    fn inherit(&mut self, project: &mut Project<'_>, key: &str, visited: &mut Vec<String>) {
        if visited.iter().any(|seen| seen == key) {
            return;
        }
        visited.push(key.to_owned());
        let path = format!("services.{key}.volumes_from");
        for entry in items(&project.model["services"][key]["volumes_from"]).iter().map(text) {
            let (owner, access) = entry.split_once(':').unwrap_or((&entry, ""));
            self.inherit(project, owner, visited);
            let Some(mounts) = self.0.get_mut(owner).filter(|mounts| !mounts.is_empty()) else {
                let problem = format!("the Compose file lists no volumes of {entry}");
                project.report.refuse(&path, problem, "mount a named volume in both services");
                continue;
            };
            project
                .report
                .note(&path, "shares the volumes in the Compose file, but none that only an image declares");
            // An anonymous volume needs a name to be shared.
            for Mount { model, .. } in mounts.iter_mut() {
                if model["type"] == "volume" && text(&model["source"]).is_empty() {
                    let target = text(&model["target"]).replace(|c: char| !c.is_ascii_alphanumeric(), "-");
                    model["source"] = format!("{owner}{target}").into();
                }
            }
            let inherited = mounts.clone();
            let own = self.0.entry(key.to_owned()).or_default();
            for mut mount in inherited.into_iter().filter(|mount| mount.model["type"] != "tmpfs") {
                if own.iter().all(|known| known.model["target"] != mount.model["target"]) {
                    mount.model["read_only"] = json!(access == "ro" || mount.model["read_only"] == true);
                    mount.path.clone_from(&path);
                    own.push(mount);
                }
            }
        }
    }

    fn add_volumes(&self, project: &mut Project<'_>) {
        let writable = self.0.values().flatten().filter(|mount| mount.model["read_only"] != true);
        let mut roots: Vec<_> =
            writable.filter_map(|mount| Some((mount.local.as_ref()?, &mount.path))).collect();
        roots.retain(|(local, _)| local.holds_data());
        roots.sort_by_key(|(local, _)| &local.path);
        roots.dedup_by(|(inner, _), (outer, _)| inner.path.starts_with(&outer.path));
        for (local, path) in roots {
            let kind = if matches!(local.entry, Entry::File { .. }) { "file" } else { "dir" };
            let name = project.scoped(&format!("{kind}-{}", local.slug()));
            let mut declared = entries(&project.model["volumes"]).into_iter();
            if project.deployment.volumes.iter().any(|volume| volume.name == name)
                || declared.any(|(key, definition)| project.name_of(key, definition) == name)
            {
                let problem =
                    format!("{} would become the volume {name}, which has another use", local.portable);
                project.report.refuse(path, problem, "rename one of the two");
            }
            let origin = Origin {
                path: local.path.clone(),
                exists: local.entry != Entry::Missing,
                missing: Vec::new(),
            };
            project.deployment.volumes.push(Volume { name, is_external: false, origin: Some(origin) });
        }
    }
}

/// Looks at the source of a bind mount. Returns `None` if it is a path of the machine.
fn locate(project: &mut Project<'_>, mount: &Value, written: &Value, place: &str) -> Option<Local> {
    let directory = &project.options.directory;
    let path = clean(&directory.join(text(&mount["source"])));
    let portable = match written.as_str() {
        Some(written) if written.starts_with('/') => return None,
        None if !path.starts_with(directory) => return None,
        Some(written) if written.starts_with('~') => written.trim_end_matches('/').to_owned(),
        _ => relative(&path, directory),
    };
    let mut refuse =
        |problem: &str, hint: &str| project.report.refuse(place, format!("{portable} {problem}"), hint);
    let entry = project.files.entry(&path).unwrap_or_else(|error| {
        refuse(&format!("cannot be read: {error}"), "correct its permissions, or use a named volume");
        Entry::Directory
    });
    let is_meant_as_file = has_ending(&path, DATA_FILES) || has_ending(&path, OTHER_FILES);
    match entry {
        Entry::Missing if is_meant_as_file => {
            refuse("does not exist", "create the file, or the directory if it is meant to be one");
        }
        Entry::Missing if !creates_source(mount) => refuse("does not exist", "create it"),
        Entry::Other => refuse(
            "is a socket or a device of the workstation",
            "give the absolute path that it has on the machines, or use a port",
        ),
        Entry::Missing | Entry::File { .. } | Entry::Directory => {}
    }
    Some(Local { path, portable, entry })
}

/// Whether Compose would create the missing source of a bind mount.
pub(crate) fn creates_source(mount: &Value) -> bool {
    mount["bind"].is_object() && mount["bind"]["create_host_path"] != false
}

fn has_ending(path: &Path, endings: &str) -> bool {
    endings.split(' ').any(|ending| path.to_string_lossy().ends_with(ending))
}

fn clean(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = clean.pop(),
            _ => clean.push(component),
        }
    }
    clean
}

fn relative(path: &Path, directory: &Path) -> String {
    let found =
        directory.ancestors().enumerate().find_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?)));
    let (up, rest) = found.unwrap_or((0, path));
    let start = if up == 0 { "./".to_owned() } else { "../".repeat(up) };
    format!("{start}{}", rest.display()).trim_end_matches('/').to_owned()
}
