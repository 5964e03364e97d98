//! Translates what the real Compose prints, and compares it with the specs of `docker stack deploy`.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use swarm_api::ServiceSpec;

use super::{Workstation, compose_plugin, container_of, service, settings_of};
use crate::fields::entries;
use crate::{Deployment, Entry, FileKind, Files, Options, from_stack_specs, translate};

const SITE: &str = "{}";

/// The project `shop`, in a directory with stack.yaml, compose.yaml and site.conf.
struct Project {
    directory: tempfile::TempDir,
    model: Value,
    options: Options,
}

impl Project {
    fn of(files: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        std::fs::write(path.join("stack.yaml"), include_str!("stack.yaml")).unwrap();
        std::fs::write(path.join("compose.yaml"), include_str!("compose.yaml")).unwrap();
        std::fs::write(path.join("site.conf"), SITE).unwrap();
        let config = |working_directory: &Path, flags: &[&str]| {
            let mut command = Command::new(compose_plugin());
            command.current_dir(path).env_clear().env("PWD", working_directory).args(["-p", "shop"]);
            command.args(files.iter().flat_map(|file| ["-f", file])).args(["config", "--format", "json"]);
            let output = command.args(flags).output().unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            serde_json::from_slice(&output.stdout).unwrap()
        };
        let model = config(path, &[]);
        let mut options = Options::new(path.to_owned(), config(Path::new("."), &["--no-path-resolution"]));
        options.restarts_by_default = true;
        Self { directory, model, options }
    }

    fn translate(&self) -> Deployment {
        translate(&self.model, self, &self.options).unwrap()
    }

    fn in_shop(&self, path: &Path) -> PathBuf {
        path.strip_prefix(self.directory.path())
            .map_or(path.to_owned(), |inner| Path::new("/shop").join(inner))
    }
}

impl Files for Project {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        Workstation(&[("site.conf", SITE, 0o644)]).entry(&self.in_shop(path))
    }

    fn read(&self, _: &Path) -> Result<Vec<u8>, String> {
        Ok(SITE.into())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

fn typed(spec: &Value) -> ServiceSpec {
    serde_json::from_value(spec.clone()).unwrap()
}

#[test]
#[ignore = "needs Compose, which `cargo xtask setup` installs"]
fn a_stack_file_keeps_the_specs_of_stack_deploy() {
    let project = Project::of(&["stack.yaml"]);
    let file = project.directory.path().join("stack.yaml").to_string_lossy().into_owned();
    let checked = engine_cli::check_stack("shop", &[file]).unwrap();
    assert_eq!(checked.needs_compose, [""; 0]);
    let mut with_compose = project.translate();
    let mut without = from_stack_specs("shop", &checked.specs);
    for deployment in [&mut with_compose, &mut without] {
        deployment.networks.sort_by(|a, b| a.name.cmp(&b.name));
        deployment.files.sort_by(|a, b| a.name.cmp(&b.name));
        deployment.volumes.sort_by(|a, b| a.name.cmp(&b.name));
    }
    assert_eq!(with_compose.networks, without.networks);
    assert_eq!(with_compose.files, without.files);
    assert_eq!(with_compose.volumes, without.volumes);

    // A colleague without Compose changes nothing.
    for theirs in &without.services {
        let mut ours = service(&with_compose, &theirs.key).clone();
        ours.keep_deployed(&theirs.spec);
        assert_eq!(typed(&ours.spec), typed(&theirs.spec));
        assert_eq!(ours.lifetime, theirs.lifetime);
    }

    // Neither restarts what an earlier release has deployed.
    for mut deployment in [with_compose, without] {
        deployment.keep_plain_name(FileKind::Config, "shop_site");
        deployment.keep_plain_name(FileKind::Secret, "shop_token");
        assert_eq!(deployment.services.len(), 5);
        for service in &mut deployment.services {
            let (_, old) = checked.specs.iter().find(|(_, spec)| spec["Name"] == service.name).unwrap();
            service.keep_deployed(old);
            assert_eq!(typed(&service.spec), typed(old));
        }
    }
}

#[test]
#[ignore = "needs Compose, which `cargo xtask setup` installs"]
fn the_keys_of_compose_are_translated_and_none_is_dropped() {
    let project = Project::of(&["stack.yaml", "compose.yaml"]);
    let deployment = project.translate();
    let settings = json!({
        "BlkioWeight": 300, "CgroupParent": "apps", "CgroupnsMode": "host", "CpuPeriod": 1000, "CpuQuota": 2000,
        "CpuShares": 512, "CpusetCpus": "0", "DeviceCgroupRules": ["c 1:3 r"],
        "Devices": [{ "PathOnHost": "/dev/fuse", "PathInContainer": "/dev/f", "CgroupPermissions": "r" }],
        "Domainname": "example.org", "IpcMode": "host", "MemoryReservation": 32 << 20, "OomKillDisable": true,
        "PidMode": "host", "PortAddresses": { "5000:5001/tcp": ["127.0.0.1"] }, "Privileged": true,
        "ShmSize": 1 << 30, "Tmpfs": { "/run": "size=1m,exec" }, "UTSMode": "host", "UsernsMode": "host",
    });
    assert_eq!(settings_of(&deployment, "app"), settings);
    let app = service(&deployment, "app");
    let limits = json!({ "MemoryBytes": 64 << 20, "Pids": 7 });
    let resources = json!({ "Limits": limits, "MemorySwappiness": 10, "SwapBytes": 32 << 20 });
    assert_eq!(app.spec["TaskTemplate"]["Resources"], resources);
    assert_eq!(app.image, "shop-app");
    let container = typed(&app.spec).task_template.container_spec.unwrap();
    let sources: Vec<_> = container.mounts.iter().map(|mount| mount.source.as_str()).collect();
    assert_eq!(sources, ["shop_dir-uploads", "shop_dir-bound", "/mnt/media", "shop_data", ""]);
    assert_eq!(container.mounts[4].tmpfs_options.as_ref().unwrap().mode, 0o700);
    assert_eq!(container_of(&deployment, "app")["Command"], json!([""]));

    // Each value must matter: if it is changed, the result changes, or a note names it.
    let mut pointers = Vec::new();
    leaves(&project.model, "", &mut pointers);
    pointers.retain(|pointer| {
        let mut model = project.model.clone();
        let value = model.pointer_mut(pointer).unwrap();
        *value = match &*value {
            Value::Bool(is_set) => json!(!is_set),
            Value::Number(number) => json!(number.as_f64().unwrap() as i64 + 1),
            other => json!(format!("1{}", other.as_str().unwrap())),
        };
        let path = format!("{}.", pointer[1..].replace('/', "."));
        let mut places = deployment
            .notes
            .iter()
            .filter(|note| note.text.contains("no effect"))
            .flat_map(|note| note.path.split(", "));
        !places.any(|place| path.starts_with(&format!("{place}.")))
            && translate(&model, &project, &project.options).as_ref() == Ok(&deployment)
    });
    // The volume that only spells a bind mount is replaced.
    pointers.retain(|pointer| !pointer.starts_with("/volumes/bound/"));
    assert_eq!(pointers, [""; 0]);
}

/// Collects the JSON pointers of all values that are neither containers nor null.
fn leaves(value: &Value, pointer: &str, found: &mut Vec<String>) {
    match value {
        Value::Null => {}
        Value::Object(_) => entries(value)
            .into_iter()
            .for_each(|(key, inner)| leaves(inner, &format!("{pointer}/{key}"), found)),
        Value::Array(items) => {
            items
                .iter()
                .enumerate()
                .for_each(|(index, item)| leaves(item, &format!("{pointer}/{index}"), found));
        }
        _ => found.push(pointer.to_owned()),
    }
}
