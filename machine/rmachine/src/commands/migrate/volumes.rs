//! Copies a volume. Docker's API reaches its files only through a container, so each engine gets one that never starts
//! and is removed afterwards. On the machine, a leftover container marks a copy that was cut short.

use machine_control::failure::{Failure, warn};
use serde_json::Value;
use uuid::Uuid;

use super::Migration;
use super::engine::Engine;

/// The name prefix of the temporary containers.
const PREFIX: &str = "rmachine-migrate-";

pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns an engine's volumes, without those whose copy was cut short.
pub(super) fn complete(engine: &Engine) -> Result<Vec<String>, Failure> {
    let containers = engine.lines(&["ps", "--all", "--format", "{{.Names}}"])?;
    let mut names = engine.lines(&["volume", "ls", "--quiet"])?;
    names.retain(|name| !containers.contains(&format!("{PREFIX}{name}")));
    Ok(names)
}

pub(super) fn copy(migration: &Migration<'_>, label: &str, name: &str) -> Result<(), Failure> {
    let Migration { source, target, printer, .. } = migration;
    let described = source.lines(&["volume", "inspect", "--format", "{{json .}}", "--", name])?.concat();
    let volume: Value = serde_json::from_str(&described)
        .map_err(|error| Failure::because("its description is invalid", &error))?;
    if volume["Driver"] != "local" || volume["Options"]["device"].is_string() {
        printer.step(&format!(
            "warning: {label} is left out: its data is outside the engine, so create it again"
        ));
        return Ok(());
    }
    let writer = format!("{PREFIX}{name}");
    if target.lines(&["volume", "ls", "--quiet"])?.iter().any(|present| present == name) {
        return Err(Failure::new("an earlier copy is not complete")
            .hint(format!("on the machine, run `docker rm {writer}` and `docker volume rm {name}`")));
    }
    refuse_used(source, name)?;
    // Compose recognizes its volumes by their labels.
    let labels = volume["Labels"].as_object().into_iter().flatten();
    let labels: String = labels
        .map(|(key, value)| csv_field(&format!("volume-label={key}={}", value.as_str().unwrap_or_default())))
        .collect();
    let reader = Holder::create(source, &format!("{PREFIX}{}", Uuid::new_v4()), name, ",readonly")?;
    // This also creates the volume, so that it never exists without its mark.
    let writer = Holder::create(target, &writer, name, &labels)?;
    let from = format!("{}:/{PREFIX}volume", reader.container);
    let to = format!("{}:/", writer.container);
    let copied = migration.transfer(label, &["cp", &from, "-"], &["cp", "-", &to]);
    let copied = copied.and_then(|()| refuse_used(source, name));
    drop(writer);
    if copied.is_err() {
        let removed = target.lines(&["volume", "rm", "--", name]);
        warn(
            removed
                .map(drop)
                .map_err(|it| it.within(&format!("remove the incomplete volume {name} yourself"))),
        );
    }
    copied
}

/// Refuses to copy a volume that is in use, since a running database's files would be inconsistent.
fn refuse_used(engine: &Engine, name: &str) -> Result<(), Failure> {
    let users = engine.lines(&["ps", "--filter", &format!("volume={name}"), "--format", "{{.Names}}"])?;
    if users.is_empty() {
        return Ok(());
    }
    Err(Failure::new("it is in use").hint(format!("stop {} on the other engine", users.join(", "))))
}

/// Formats a further field for `--mount`.
fn csv_field(text: &str) -> String {
    format!(",\"{}\"", text.replace('"', "\"\""))
}

/// A container that mounts a volume, until it is dropped.
struct Holder<'a> {
    engine: &'a Engine,
    volume: String,
    /// The container's id, which is empty until the container exists.
    container: String,
    /// An image that was created for the container, on an engine that had none.
    own_image: Option<String>,
}

impl<'a> Holder<'a> {
    fn create(engine: &'a Engine, name: &str, volume: &str, options: &str) -> Result<Self, Failure> {
        let mut holder =
            Self { engine, volume: volume.to_owned(), container: String::new(), own_image: None };
        let image = match engine.tags()?.into_values().next() {
            Some(any) => any,
            None => holder.own_image.insert(engine.import_empty_image()?).clone(),
        };
        let source = csv_field(&format!("source={volume}"));
        let mount = format!("--mount=type=volume{source},target=/{PREFIX}volume,volume-nocopy{options}");
        let create = ["create", "--name", name, "--network=none", "--user=0", &mount, "--", &image, "unused"];
        holder.container = engine.lines(&create)?.concat();
        Ok(holder)
    }

    /// Removes the container and the empty volumes that its image declares. Podman's `rm --volumes` would also remove
    /// the user's volume, if that was created without a name.
    fn remove_container(&self) -> Result<(), Failure> {
        let format = "--format={{range .Mounts}}{{println .Name}}{{end}}";
        let mounted = self.engine.lines(&["container", "inspect", format, &self.container]);
        self.engine.lines(&["rm", &self.container])?;
        for name in mounted?.iter().filter(|name| !name.is_empty() && **name != self.volume) {
            self.engine.lines(&["volume", "rm", "--", name])?;
        }
        Ok(())
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        if !self.container.is_empty() {
            warn(self.remove_container());
        }
        if let Some(image) = &self.own_image {
            warn(self.engine.lines(&["rmi", image]).map(drop));
        }
    }
}
