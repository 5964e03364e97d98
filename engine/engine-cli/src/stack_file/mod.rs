//! Translates stack files to the specs that the stock client sends for them. Variables and files come from a [`Host`];
//! nothing here does I/O.
//!
//! Each file is parsed ([`yaml`]) and converted to the structure that the API uses ([`forms`]). Then the files are
//! merged, and names are resolved ([`service`]).

pub(crate) mod compose;
mod forms;
mod keys;
mod merge;
mod service;
#[cfg(test)]
mod tests;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use serde_json::{Value, json};

pub(crate) use self::service::is_predefined;
use crate::display::text;
use crate::spec::{at, items};

pub(crate) const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";
/// The label that records the image name as written in the stack file.
pub(crate) const IMAGE_LABEL: &str = "com.docker.stack.image";
/// The network option with which Compose files set the host address of all their ports.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
const SECTIONS: [&str; 6] = ["version", "services", "networks", "volumes", "secrets", "configs"];

/// Provides the variables and files that a stack file may refer to.
pub(crate) trait Host {
    fn variable(&self, name: &str) -> Option<String>;
    /// Whether to refuse two things that the stock client lets pass: an unset variable without a default, which it
    /// treats as empty, and a port's host address, which it ignores.
    fn is_strict(&self) -> bool {
        false
    }
    /// The lines of an `env_file` that are not comments.
    fn lines(&self, path: &Path) -> Result<Vec<String>, String>;
}

/// The merged contents of the stack files added so far.
#[derive(Default)]
pub(crate) struct Stack {
    name: String,
    /// The base directory of relative paths.
    directory: PathBuf,
    services: BTreeMap<String, Value>,
    /// The stack's objects, by kind and key.
    objects: BTreeMap<(String, String), Value>,
    pub(crate) warnings: Vec<String>,
}

/// A network, volume, secret or config.
pub(crate) struct Object {
    pub(crate) name: String,
    /// The object's spec. `None` for an external object.
    pub(crate) spec: Option<Value>,
    /// The file with the data of a secret or config.
    pub(crate) file: Option<PathBuf>,
}

impl Stack {
    pub(crate) fn new(name: &str, directory: PathBuf) -> Self {
        Self { name: name.to_owned(), directory, ..Self::default() }
    }

    /// Adds a file, which overrides the earlier ones.
    pub(crate) fn add(&mut self, file: &str, host: &dyn Host) -> Result<(), String> {
        let root = yaml::parse(file, host)?;
        for (section, content) in forms::entries(&root, "the top level")? {
            let table = match section.as_str() {
                "version" if text(content).split('.').next() == Some("3") => continue,
                "version" => {
                    return Err(format!("unsupported Compose file version {content}: use 3 or none"));
                }
                "services" => keys::SERVICE,
                "networks" => keys::NETWORK,
                "volumes" => keys::VOLUME,
                "secrets" | "configs" => keys::FILE,
                _ if section.starts_with("x-") => continue,
                _ => return Err(forms::unknown(section, section, SECTIONS.into_iter())),
            };
            for (key, value) in forms::entries(content, section)? {
                let path = format!("{section}.{key}");
                let mut reader = forms::Reader { warnings: &mut self.warnings, is_strict: host.is_strict() };
                let mut value = reader.section(table, value, &path)?;
                if section == "networks" {
                    let address = text(&value["Options"][HOST_BINDING]);
                    reader.check_address(&address, &format!("{path}.driver_opts"))?;
                }
                if section == "services" {
                    self.resolve(&mut value, host).map_err(|problem| format!("{path}: {problem}"))?;
                    merge::merge(
                        "",
                        self.services.entry(key.clone()).or_default(),
                        &value,
                        &mut self.warnings,
                    );
                } else {
                    self.objects.insert((section.trim_end_matches('s').to_owned(), key.clone()), value);
                }
            }
        }
        Ok(())
    }

    /// Fills in a service's environment, and makes its bind mounts absolute.
    fn resolve(&self, service: &mut Value, host: &dyn Host) -> Result<(), String> {
        let mut env = serde_json::Map::new();
        for file in items(&service["env_file"].take()) {
            for line in host.lines(&self.absolute(&text(file)))? {
                let pair = line.split_once('=').map(|(name, value)| (name, value.to_owned()));
                let pair = pair.or_else(|| Some((line.as_str(), host.variable(&line)?)));
                env.extend(pair.map(|(name, value)| (name.to_owned(), value.into())));
            }
        }
        env.extend(service["env"].as_object().cloned().unwrap_or_default());
        for (name, value) in env.iter_mut().filter(|(_, value)| text(value).is_empty()) {
            *value = host.variable(name).map_or(value.take(), Value::from);
        }
        service["env"] = env.into();
        let mounts = at(service, "C.Mounts").as_array_mut().into_iter().flatten();
        for mount in mounts.filter(|mount| mount["Type"] == "bind") {
            let source = text(&mount["Source"]);
            let source = match source.strip_prefix('~') {
                Some(rest) => host.variable("HOME").ok_or("~ cannot be expanded: HOME is not set")? + rest,
                None if source.is_empty() => return Err("a bind mount needs a source".into()),
                None => source,
            };
            mount["Source"] = self.absolute(&source).to_string_lossy().into();
        }
        Ok(())
    }

    fn absolute(&self, path: &str) -> PathBuf {
        if path.starts_with('/') {
            return path.into();
        }
        let mut clean = PathBuf::new();
        for component in self.directory.join(path).components() {
            match component {
                Component::ParentDir => _ = clean.pop(),
                _ => clean.push(component),
            }
        }
        clean
    }

    fn scoped(&self, key: &str) -> String {
        format!("{}_{key}", self.name)
    }

    fn object(&self, kind: &str, key: &str) -> Result<Object, String> {
        let mut spec = match self.objects.get(&(kind.to_owned(), key.to_owned())) {
            Some(spec) => spec.clone(),
            None if (kind, key) == ("network", "default") => json!({}),
            None => return Err(format!("undefined {kind} \"{key}\": add it to the top-level key {kind}s")),
        };
        let external = spec["external"].take();
        let file = spec["file"].take();
        let is_external = external == true || external.is_string();
        let name = external.as_str().or(spec["Name"].as_str()).filter(|name| !name.is_empty());
        let name =
            name.map_or_else(|| if is_external { key.to_owned() } else { self.scoped(key) }, str::to_owned);
        spec["Name"] = name.as_str().into();
        spec["Labels"][NAMESPACE_LABEL] = self.name.as_str().into();
        if kind == "network" && text(&spec["Driver"]).is_empty() {
            spec["Driver"] = "overlay".into();
        }
        crate::spec::prune(&mut spec);
        Ok(Object {
            name,
            spec: (!is_external).then_some(spec),
            file: file.as_str().map(|file| self.absolute(file)),
        })
    }

    /// Returns a warning for each service whose `restart: "no"` has no effect. The stock client prints none.
    pub(crate) fn ignored_restarts(&self) -> impl Iterator<Item = String> {
        let is_ignored = |service: &Value| {
            service["restart"] == "no" && service["TaskTemplate"]["RestartPolicy"].is_null()
        };
        self.services.iter().filter(move |(_, service)| is_ignored(service)).map(|(name, _)| {
            format!("Ignoring services.{name}.restart: use deploy.restart_policy with condition: none")
        })
    }

    /// The networks that services use.
    pub(crate) fn networks(&self) -> Result<Vec<Object>, String> {
        let used = self.services.values().flat_map(|service| service::attached(&service["networks"]));
        let keys: BTreeSet<String> = used.map(|(key, _)| key).collect();
        keys.iter().map(|key| self.object("network", key)).collect()
    }

    /// Returns all objects of `kind`, which is `secret` or `config`.
    pub(crate) fn files(&self, kind: &str) -> Result<Vec<Object>, String> {
        self.objects.keys().filter(|(its, _)| its == kind).map(|(_, key)| self.object(kind, key)).collect()
    }
}
