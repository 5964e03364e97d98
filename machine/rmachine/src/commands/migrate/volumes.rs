//! Copies a volume. Docker's API reaches a volume's files only through a container, so each engine gets a temporary
//! container, which starts only to copy the ACLs and is removed afterwards.

use machine_control::failure::{Failure, one_line, warn};
use serde_json::Value;

use super::Migration;
use super::acls::{self, Program};
use super::engine::Engine;
use super::journal::LABEL;

/// Where the temporary containers mount the volume.
const MOUNT_POINT: &str = "/rmachine-migrate-volume";

pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the machine's volumes, without those whose copy was interrupted.
pub(super) fn complete(migration: &Migration<'_>) -> Result<Vec<String>, Failure> {
    let mut names = migration.target.lines(&["volume", "ls", "--quiet"])?;
    for id in migration.journal.unfinished()? {
        let filter = format!("--filter=label={LABEL}={id}");
        let incomplete = migration.target.lines(&["volume", "ls", "--quiet", &filter])?;
        names.retain(|name| !incomplete.contains(name));
    }
    Ok(names)
}

/// Removes the temporary containers of an earlier run that was killed.
pub(super) fn remove_leftovers(migration: &Migration<'_>) -> Result<(), Failure> {
    let container = &migration.container_name;
    for engine in [&migration.source, &migration.target] {
        if engine.lines(&["ps", "--all", "--format", "{{.Names}}"])?.contains(container) {
            remove_container(engine, container)?;
        }
    }
    Ok(())
}

pub(super) fn copy(migration: &Migration<'_>, label: &str, name: &str) -> Result<(), Failure> {
    let Migration { source, target, printer, journal, container_name, .. } = migration;
    let described = source.lines(&["volume", "inspect", "--format", "{{json .}}", "--", name])?.concat();
    let volume: Value = serde_json::from_str(&described)
        .map_err(|error| Failure::because("its description is invalid", &error))?;
    if volume["Driver"] != "local" || volume["Options"]["device"].is_string() {
        printer.step(&format!(
            "warning: {label} is left out: its data is outside the engine, so create it again"
        ));
        return Ok(());
    }
    if target.lines(&["volume", "ls", "--quiet"])?.iter().any(|present| present == name) {
        return Err(Failure::new("an earlier copy is not complete").hint(format!(
            "on the machine, remove the containers that use it, and run `docker volume rm {name}`"
        )));
    }
    refuse_used(source, name)?;
    let reader = Holder::create(source, container_name, name, ",readonly", acls::LIST)?;
    let id = journal.begin()?;
    // Compose recognizes its volumes by their labels.
    let labels = volume["Labels"].as_object().into_iter().flatten().filter(|(key, _)| *key != LABEL);
    let labels = labels.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()));
    let options: String = labels
        .chain([(LABEL, id.as_str())])
        .map(|(key, value)| csv_field(&format!("volume-label={key}={value}")))
        .collect();
    // This also creates the volume.
    let writer = Holder::create(target, container_name, name, &options, acls::SET)?;
    let from = format!("{}:{MOUNT_POINT}", reader.container);
    let to = format!("{}:/", writer.container);
    let copied = migration.transfer(label, &["cp", &from, "-"], &["cp", "-", &to]);
    let copied = copied.and_then(|()| copy_acls(migration, label, &reader, &writer));
    let copied = copied.and_then(|()| refuse_used(source, name));
    drop(writer);
    if copied.is_err() {
        let removed = target.lines(&["volume", "rm", "--", name]).and_then(|_| journal.end(&id));
        warn(removed.map_err(|it| it.within(&format!("remove the incomplete volume {name} yourself"))));
        return copied;
    }
    journal.end(&id)
}

/// Copies the ACLs. If they cannot be read, the volume is kept with a warning, since most volumes have none.
fn copy_acls(
    migration: &Migration<'_>,
    label: &str,
    reader: &Holder<'_>,
    writer: &Holder<'_>,
) -> Result<(), Failure> {
    let reason = match migration.acl_program.get_or_init(|| Program::of(migration.machine)) {
        Ok(program) => match program.list(reader.engine, &reader.container) {
            Ok(list) => {
                let set = program.set(writer.engine, &writer.container, &list);
                return set.map_err(|failure| failure.within("could not set its ACLs"));
            }
            Err(failure) => one_line(&failure),
        },
        Err(failure) => one_line(failure),
    };
    migration.cancel.check()?;
    migration.printer.step(&format!(
        "warning: {label}: could not read its ACLs: {reason}; if it has any, set them again, because a file's group now \
         has all the permissions of the ACL's mask"
    ));
    Ok(())
}

/// Refuses to copy a volume that is in use, since a running database's files would be inconsistent.
fn refuse_used(engine: &Engine, name: &str) -> Result<(), Failure> {
    let users = engine.lines(&["ps", "--filter", &format!("volume={name}"), "--format", "{{.Names}}"])?;
    if users.is_empty() {
        return Ok(());
    }
    Err(Failure::new("it is in use").hint(format!("stop {} on the other engine", users.join(", "))))
}

/// Quotes `text` as a CSV field with a leading comma, ready to be appended to the value of `--mount`.
fn csv_field(text: &str) -> String {
    format!(",\"{}\"", text.replace('"', "\"\""))
}

/// Removes a temporary container and the empty volumes that its image declares. The volumes are removed one by one,
/// because Podman's `rm --volumes` would also remove the volume being copied if that volume is anonymous.
fn remove_container(engine: &Engine, container: &str) -> Result<(), Failure> {
    let format = "--format={{range .Mounts}}{{println .Name .Destination}}{{end}}";
    let mounts = engine.lines(&["container", "inspect", format, container]);
    engine.lines(&["rm", "--force", container])?;
    for (name, destination) in mounts?.iter().filter_map(|line| line.split_once(' ')) {
        if is_anonymous(name) && destination != MOUNT_POINT {
            engine.lines(&["volume", "rm", "--", name])?;
        }
    }
    Ok(())
}

/// A container that mounts a volume, until it is dropped.
struct Holder<'a> {
    engine: &'a Engine,
    /// The container's id, which is empty until the container exists.
    container: String,
    /// An image that was created for the container, on an engine that had none.
    own_image: Option<String>,
}

impl<'a> Holder<'a> {
    fn create(
        engine: &'a Engine,
        name: &str,
        volume: &str,
        options: &str,
        task: &str,
    ) -> Result<Self, Failure> {
        let mut holder = Self { engine, container: String::new(), own_image: None };
        let image = match engine.tags()?.into_values().next() {
            Some(any) => any,
            None => holder.own_image.insert(engine.import_empty_image()?).clone(),
        };
        let source = csv_field(&format!("source={volume}"));
        let mount = format!("--mount=type=volume{source},target={MOUNT_POINT},volume-nocopy{options}");
        let isolated =
            ["--network=none", "--user=0", "--no-healthcheck", "--log-driver=none", "--workdir=/", &mount];
        let input = format!("--interactive={}", task == acls::SET);
        let command = [&input, "--entrypoint", acls::PROGRAM, "--", &image, task, MOUNT_POINT];
        let create = [&["create", "--name", name][..], &isolated, &command].concat();
        holder.container = engine.lines(&create)?.concat();
        Ok(holder)
    }
}

impl Drop for Holder<'_> {
    fn drop(&mut self) {
        if !self.container.is_empty() {
            let removed = remove_container(self.engine, &self.container);
            warn(removed.map_err(|it| it.within("the next `migrate` will remove its temporary container")));
        }
        if let Some(image) = &self.own_image {
            warn(self.engine.lines(&["rmi", image]).map(drop));
        }
    }
}
