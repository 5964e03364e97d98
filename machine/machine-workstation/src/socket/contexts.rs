//! The Docker CLI's configuration directory: `config.json` names the selected context, and each context is described in
//! `contexts/meta/SHA256-OF-NAME/meta.json`.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use machine_control::context;
use machine_control::failure::Failure;
use serde::Serialize as _;
use serde_json::ser::PrettyFormatter;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use super::user_file;

/// The context that needs no file: `DOCKER_HOST`, or the local socket.
const DEFAULT: &str = "default";
const CURRENT: &str = "currentContext";
/// The metadata field in which an rmachine context records the context that was selected before the user switched to
/// rmachine.
const PREVIOUS: &str = "rmachine.previous";

pub(crate) struct Contexts {
    pub(super) dir: PathBuf,
}

impl Contexts {
    /// Returns the configuration directory that this shell's Docker CLI uses.
    pub(crate) fn of_user() -> Result<Self, Failure> {
        let dir = context::variable("DOCKER_CONFIG").map(PathBuf::from);
        let dir = dir.or_else(|| super::home().map(|home| home.join(".docker")));
        let dir = dir.and_then(|dir| std::path::absolute(dir).ok());
        let missing =
            || Failure::new("there is no place for Docker's configuration").hint("set HOME or DOCKER_CONFIG");
        Ok(Self { dir: dir.ok_or_else(missing)? })
    }

    /// Returns the context that `config.json` selects.
    pub(crate) fn current(&self) -> Result<String, Failure> {
        let config = self.config()?;
        let name = config.get(CURRENT).and_then(Value::as_str).filter(|name| !name.is_empty());
        Ok(name.unwrap_or(DEFAULT).to_owned())
    }

    /// Returns the engine URL of a context.
    pub(crate) fn host(&self, name: &str) -> Option<String> {
        Some(self.meta(name)?["Endpoints"]["docker"]["Host"].as_str()?.to_owned())
    }

    /// Returns the context to switch back to, if `name` is one of rmachine's contexts.
    pub(crate) fn previous(&self, name: &str) -> Option<String> {
        let previous = self.meta(name)?["Metadata"][PREVIOUS].as_str()?.to_owned();
        // A context names itself if it was deleted and recreated while it was the current one.
        Some(if previous != name && self.meta(&previous).is_some() { previous } else { DEFAULT.to_owned() })
    }

    /// Fails if the Docker configuration cannot be read, or if it has a context of this name that rmachine did not
    /// create and would overwrite.
    pub(super) fn check(&self, name: &str) -> Result<(), Failure> {
        self.config()?;
        if self.meta(name).is_some() && self.previous(name).is_none() {
            return Err(Failure::new(format!(
                "there is a Docker context `{name}` that rmachine did not create"
            ))
            .hint(format!("remove it with `docker context rm {name}`, or rename the machine")));
        }
        Ok(())
    }

    pub(super) fn write(
        &self,
        name: &str,
        description: &str,
        host: &str,
        previous: &str,
    ) -> Result<(), Failure> {
        let meta = json!({
            "Name": name,
            "Metadata": { "Description": description, PREVIOUS: previous },
            "Endpoints": { "docker": { "Host": host, "SkipTLSVerify": false } },
        });
        user_file::write(&self.meta_dir(name).join("meta.json"), meta.to_string().as_bytes())
    }

    /// Makes `name` the current context in `config.json`. The file's other keys keep their values.
    pub(super) fn select(&self, name: &str) -> Result<(), Failure> {
        if self.current()? == name {
            return Ok(());
        }
        let mut config = self.config()?;
        match name {
            DEFAULT => config.remove(CURRENT),
            _ => config.insert(CURRENT.to_owned(), name.into()),
        };
        let mut text = Vec::new();
        let mut writer =
            serde_json::Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(b"\t"));
        config.serialize(&mut writer).expect("JSON that was read can be written");
        text.push(b'\n');
        user_file::write(&self.dir.join("config.json"), &text)
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        let dir = self.meta_dir(name);
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Failure::because(format!("could not remove {}", dir.display()), &error))
            }
            _ => Ok(()),
        }
    }

    fn config(&self) -> Result<Map<String, Value>, Failure> {
        let path = self.dir.join("config.json");
        let text = user_file::read(&path)?;
        if text.trim().is_empty() {
            return Ok(Map::new());
        }
        serde_json::from_str(&text).map_err(|error| {
            Failure::because(format!("{} is not a valid configuration", path.display()), &error)
                .hint("correct it first: it may hold your registry logins, so it is not replaced")
        })
    }

    fn meta(&self, name: &str) -> Option<Value> {
        serde_json::from_slice(&fs::read(self.meta_dir(name).join("meta.json")).ok()?).ok()
    }

    fn meta_dir(&self, name: &str) -> PathBuf {
        self.dir.join("contexts/meta").join(hex::encode(Sha256::digest(name)))
    }
}
