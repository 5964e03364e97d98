//! Translates the entries of a service's `volumes`: named volumes, paths of the machine, and paths of the workstation.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use replication_core::labels::{COPIES, SIZE};
use serde_json::{Value, json};
use swarm_api::volumes::SHARED_LABEL;

use crate::fields::{self, entries, push, text};
use crate::paths::{Local, Mount, Mounts, creates_source};
use crate::process::literal;
use crate::project::Project;
use crate::service::Draft;
use crate::{Directory, Entry, FileKind, NAMESPACE_LABEL, Volume, files};

/// The directories of a machine's own system. A service that mounts one wants that of whichever machine it runs on.
const SYSTEM: &str = "/boot /dev /etc/group /etc/hostname /etc/hosts /etc/localtime /etc/machine-id /etc/os-release \
    /etc/passwd /etc/resolv.conf /etc/ssl /etc/timezone /lib /proc /run /sys /usr /var/lib/docker /var/run";

pub(crate) fn translate(project: &mut Project<'_>, draft: &mut Draft<'_>, mounts: &Mounts) {
    for mount in mounts.of_service(draft.key) {
        let spec = match (text(&mount.model["type"]).as_str(), &mount.local) {
            (_, Some(local)) => from_workstation(project, draft, mount, local),
            ("bind", None) => Some(from_machine(project, mount)),
            ("volume", None) => Some(volume(project, mount)),
            ("tmpfs", None) => {
                let mut spec = json!({ "Type": "tmpfs" });
                fields::copy("services.*.volumes", &mount.model, &mount.path, &mut spec, &mut project.report);
                Some(spec)
            }
            (kind, None) => {
                let problem = format!("mounts of the type {kind} are not supported");
                project.report.refuse(&mount.path, problem, "use volume, bind or tmpfs");
                None
            }
        };
        if let Some(other) = mounts.sharer(draft.key, mount) {
            let note = format!(
                "{other} shares this path, so both start on one machine unless their `deploy` says otherwise"
            );
            project.report.note(&mount.path, note);
        }
        let inner = inner_volumes(project, mount, mounts.of_service(draft.key));
        // The engine creates the inner mount points in the empty directory that stands for a missing one.
        let is_read_only = mount.model["read_only"] == true && inner.is_empty();
        inner.into_iter().for_each(|spec| push(&mut draft.spec, "C.Mounts", spec));
        let Some(mut spec) = spec else { continue };
        let target = text(&mount.model["target"]);
        if !target.starts_with('/') {
            let problem = format!("the target {target} is not an absolute path");
            project.report.refuse(&mount.path, problem, "begin it with a slash");
        }
        spec["Target"] = literal(&target, &mount.path, &mut project.report).into();
        if is_read_only {
            spec["ReadOnly"] = true.into();
        }
        push(&mut draft.spec, "C.Mounts", spec);
    }
}

/// Returns mounts for the volumes within a directory that travels, so that the service sees their present data there and
/// not the workstation's copy. `own` has all mounts of the service.
fn inner_volumes(project: &mut Project<'_>, mount: &Mount, own: &[Mount]) -> Vec<Value> {
    let Some(local) = &mount.local else { return Vec::new() };
    let outer = PathBuf::from(text(&mount.model["target"]));
    let mut specs = Vec::new();
    for volume in &project.deployment.volumes {
        let Some(origin) = volume.origin.as_ref().filter(|origin| origin.path != local.path) else {
            continue;
        };
        let Ok(inner) = origin.path.strip_prefix(&local.path) else { continue };
        let target = outer.join(inner);
        let mut others = own.iter().map(|other| PathBuf::from(text(&other.model["target"])));
        if others.any(|other| other != outer && other.starts_with(&outer) && target.starts_with(&other)) {
            continue;
        }
        let mut options = json!({ "NoCopy": true, "Labels": { NAMESPACE_LABEL: project.deployment.name } });
        if matches!(project.files.entry(&origin.path), Ok(Entry::File { .. })) {
            options["Subpath"] = swarm_api::settings::CONTENT.into();
        }
        let target = literal(&target.to_string_lossy(), &mount.path, &mut project.report);
        project.report.note(&mount.path, format!("{target} shows the volume {}", volume.name));
        specs.push(
            json!({ "Type": "volume", "Source": volume.name, "Target": target, "ReadOnly": true, "VolumeOptions": options }),
        );
    }
    specs
}

fn volume(project: &mut Project<'_>, mount: &Mount) -> Value {
    let key = text(&mount.model["source"]);
    if key.is_empty() {
        if !fields::is_zero(&mount.model["volume"]) {
            project.report.note(&mount.path, "the options of an anonymous volume have no effect");
        }
        return json!({ "Type": "volume" });
    }
    let given = &mount.model["volume"];
    let definition = &project.model["volumes"][&key];
    let name = project.name_of(&key, definition);
    let is_external = definition["external"] == true;
    let path = format!("volumes.{key}");
    let report = &mut project.report;
    let mut options = json!({ "NoCopy": given["nocopy"] == true, "Subpath": given["subpath"] });
    if !is_external {
        for (label, value) in entries(&definition["labels"]).into_iter().chain(entries(&given["labels"])) {
            if is_meant_for_us(label) && ![COPIES, SIZE, SHARED_LABEL].contains(&label) {
                let known = format!("a volume takes only {COPIES}, {SIZE} and {SHARED_LABEL}");
                report.note(&path, format!("the label {label} has no effect: {known}"));
            }
            options["Labels"][label] = literal(&text(value), &path, report).into();
        }
        options["Labels"][NAMESPACE_LABEL] = project.deployment.name.as_str().into();
        options["DriverConfig"]["Name"] = definition["driver"].clone();
        for (option, value) in entries(&definition["driver_opts"]) {
            if is_meant_for_us(option) {
                let text = format!("{option} is not an option of the driver");
                report.refuse(&format!("{path}.driver_opts"), text, "move it to `labels`");
            }
            options["DriverConfig"]["Options"][option] = literal(&text(value), &path, report).into();
        }
    }
    if definition["driver"].as_str().is_some_and(|driver| driver != "local") {
        let hint = "remove it; `driver_opts` can mount NFS with that driver";
        report.refuse(&format!("{path}.driver"), "the only volume driver is `local`", hint);
    }
    if let Some(device) =
        definition["driver_opts"]["device"].as_str().filter(|it| it.starts_with('/') && !it.starts_with("//"))
    {
        report.note(&path, format!("{device} must exist on the machine, and is neither moved nor backed up"));
    }
    let source = literal(&name, &path, report);
    if project.deployment.volumes.iter().all(|volume| volume.name != name) {
        project.deployment.volumes.push(Volume { name, is_external, origin: None });
    }
    json!({ "Type": "volume", "Source": source, "VolumeOptions": options })
}

fn is_meant_for_us(key: &str) -> bool {
    key.to_ascii_lowercase().starts_with("rmachine")
}

fn from_machine(project: &mut Project<'_>, mount: &Mount) -> Value {
    let source = text(&mount.model["source"]);
    let given = &mount.model["bind"];
    let mut options = json!({ "Propagation": given["propagation"] });
    match text(&given["recursive"]).as_str() {
        "disabled" => options["NonRecursive"] = true.into(),
        "writable" => options["ReadOnlyNonRecursive"] = true.into(),
        "readonly" => options["ReadOnlyForceRecursive"] = true.into(),
        _ => {}
    }

    if source.ends_with("/docker.sock") {
        project.report.note(
            &mount.path,
            "this is the engine of the machine that runs the service, with only its containers",
        );
    } else if is_system(&source) {
        project.report.note(&mount.path, "this path is that of the machine that runs the service");
    } else {
        if creates_source(&mount.model) {
            options["CreateMountpoint"] = true.into();
        }
        project.report.note(
            &mount.path,
            "an absolute path is on the machine that runs the service, and is not copied, moved or backed up; choose \
             the machine in `deploy.placement`, or use a relative path",
        );
    }
    json!({ "Type": "bind", "Source": literal(&source, &mount.path, &mut project.report), "BindOptions": options })
}

/// Whether a path of the machine belongs to its system, and so is never created for a service.
pub(crate) fn is_system(source: &str) -> bool {
    let path = Path::new(source);
    source.ends_with(".sock")
        || ["/", "/etc", "/tmp", "/var/log"].iter().any(|whole| path == Path::new(whole))
        || SYSTEM.split(' ').any(|directory| path.starts_with(directory))
}

/// Returns the mount for a path of the workstation, or `None` if the path reaches the container in another way.
fn from_workstation(
    project: &mut Project<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    local: &Local,
) -> Option<Value> {
    let given = &mount.model["bind"];
    if !given["propagation"].is_null() || !given["recursive"].is_null() {
        project
            .report
            .note(&mount.path, "`propagation` and `recursive` have no effect on a path of the workstation");
    }
    if let Some(spec) = in_volume(project, mount, local) {
        let context = text(&project.model["services"][draft.key]["build"]["context"]);
        if local.holds_sources(Path::new(&context), project.files) {
            let problem = format!(
                "{} holds the service's sources, and as a volume would keep their first version forever",
                local.portable
            );
            project.report.refuse(
                &mount.path,
                problem,
                "remove the mount, or add `:ro` wherever it is mounted; for data, use a named volume",
            );
        }
        return Some(spec);
    }
    let name = &local.portable;
    let target = text(&mount.model["target"]);
    if local.entry == Entry::Missing {
        project
            .report
            .note(&mount.path, format!("{name} does not exist, so the service sees an empty directory"));
        return Some(json!({ "Type": "tmpfs", "TmpfsOptions": { "Mode": 0o755 } }));
    }
    let note = if mount.model["read_only"] == true {
        format!("{name} travels with the stack")
    } else {
        format!(
            "{name} travels with the stack, and the service's changes to it are not kept; to keep them, mount its directory"
        )
    };
    project.report.note(&mount.path, note);
    if let Entry::File { size, mode, uid, gid } = local.entry {
        // A file that others may not read stays private, and keeps the owner and mode on which programs such as ssh
        // insist. Other read-only files get a fixed owner and mode, so that every checkout gives the same spec.
        let is_writable = mount.model["read_only"] != true;
        let (kind, uid, gid, mode) = match mode {
            _ if mode & 0o004 == 0 => (FileKind::Secret, uid, gid, mode & 0o777),
            _ if is_writable => (FileKind::Config, uid, gid, mode & 0o777),
            _ if mode & 0o100 != 0 => (FileKind::Config, 0, 0, 0o555),
            _ => (FileKind::Config, 0, 0, 0o444),
        };
        if (1..=files::max_size(kind)).contains(&size) {
            let data = BASE64_STANDARD.encode(files::read(project, &local.path, &mount.path)?);
            let plain_name = project.scoped(&format!("file-{}", local.slug()));
            let name = files::store(&mut project.deployment, kind, &plain_name, json!({ "Data": data }));
            let file =
                json!({ "Name": target, "UID": uid.to_string(), "GID": gid.to_string(), "Mode": mode });
            files::add_reference(draft, kind, &name, file);
            if is_writable {
                push(&mut draft.spec, "S.WritableFiles", target.into());
            }
            return None;
        }
    }
    project.deployment.directories.push(Directory {
        path: local.path.clone(),
        service: draft.key.to_owned(),
        target,
    });
    None
}

/// Returns the mount for a path that is, or is within, a writable path of the project.
fn in_volume(project: &mut Project<'_>, mount: &Mount, local: &Local) -> Option<Value> {
    let (name, origin) = project.deployment.volumes.iter_mut().find_map(|volume| {
        let origin = volume.origin.as_mut().filter(|origin| local.path.starts_with(&origin.path))?;
        Some((&volume.name, origin))
    })?;
    let inner = local.path.strip_prefix(&origin.path).ok()?;
    let portable = &local.portable;
    // A bind mount hides what the image has at its target, so the volume must not start with that either.
    let mut options = json!({ "NoCopy": true, "Labels": { NAMESPACE_LABEL: project.deployment.name } });
    let note = if local.path != origin.path {
        options["Subpath"] = inner.to_string_lossy().into();
        if local.entry == Entry::Missing && !origin.missing.iter().any(|known| known == inner) {
            origin.missing.push(inner.to_owned());
        }
        format!("{portable} is part of the volume {name}")
    } else if local.entry == Entry::Missing {
        format!("{portable} becomes the volume {name}")
    } else {
        if local.entry != Entry::Directory {
            options["Subpath"] = swarm_api::settings::CONTENT.into();
        }
        format!(
            "{portable} becomes the volume {name}, and is copied only once; if the service only reads it, `:ro` sends \
             every edit"
        )
    };
    project.report.note(&mount.path, note);
    Some(json!({ "Type": "volume", "Source": name, "VolumeOptions": options }))
}
