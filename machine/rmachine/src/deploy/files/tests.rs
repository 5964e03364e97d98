//! Tests which images the specs name, from the first deployment to later ones.

use std::fs;
use std::time::SystemTime;

use compose_core::{Entry, Options};

use super::*;

const VOLUME: &str = "shop_dir-data";

/// A project whose service mounts `./site` read-only and `./data` writable.
struct Project(tempfile::TempDir);

impl compose_core::Files for Project {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        Ok(if path.exists() { Entry::Directory } else { Entry::Missing })
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        fs::read(path).map_err(|error| error.to_string())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

impl Project {
    fn new() -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        project.write("site/index.html", "1");
        project.write("data/table", "row");
        project
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Returns the service's spec and what is sent, given the `deployed` spec and the `existing` volumes.
    fn plan(&self, deployed: &Value, existing: &[&str]) -> Result<(Value, Files), Failure> {
        let model = |directory: &Path| {
            let mount = |name: &str, target: &str| {
                let source = directory.join(name);
                json!({ "type": "bind", "source": source, "target": target, "read_only": name == "site", "bind": {} })
            };
            let volumes = [mount("site", "/srv"), mount("data", "/srv/uploads")];
            json!({ "name": "shop", "services": { "web": { "image": "nginx", "volumes": volumes, "shm_size": "1024" } } })
        };
        let options = Options::new(self.0.path().to_owned(), model(Path::new(".")));
        let mut deployment = compose_core::translate(&model(self.0.path()), self, &options).unwrap();
        let existing = existing.iter().map(ToString::to_string).collect();
        let files = complete(&mut deployment, &[json!({ "Spec": deployed })], &existing, &|| false)?;
        Ok((deployment.services.remove(0).spec, files))
    }
}

fn settings_of(spec: &Value) -> ContainerSettings {
    read_settings(container(spec)).unwrap()
}

fn sent(files: &Files) -> BTreeSet<String> {
    files.images.iter().map(|image| image.id.clone()).collect()
}

#[test]
fn the_first_deployment_sends_both_directories() {
    let (spec, files) = Project::new().plan(&Value::Null, &[]).unwrap();
    let settings = settings_of(&spec);
    assert_eq!(
        sent(&files),
        BTreeSet::from([settings.files["/srv"].clone(), settings.seeds[VOLUME].clone()])
    );
    assert_eq!(settings.shm_size, 1024);
    assert_eq!(Vec::from_iter(&files.seeded), [VOLUME]);
    assert!(files.notes[0].contains("starts as a copy of"), "{:?}", files.notes);

    let site = files.images.iter().find(|image| image.id == settings.files["/srv"]).unwrap();
    let has_mount_point = fs::read(&site.archive).unwrap().windows(15).any(|it| it == b"content/uploads");
    assert!(has_mount_point);
}

#[test]
fn only_an_edit_of_a_read_only_directory_changes_the_service() {
    let project = Project::new();
    let (first, _) = project.plan(&Value::Null, &[]).unwrap();
    // A colleague's checkout has other times, and other local data.
    fs::File::open(project.0.path().join("site/index.html"))
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH)
        .unwrap();
    project.write("data/table", "another row");
    let (second, files) = project.plan(&first, &[VOLUME]).unwrap();
    assert_eq!(second, first);
    assert!(files.images.is_empty() && files.seeded.is_empty());
    assert!(files.notes[0].contains("data is no longer copied"), "{:?}", files.notes);

    fs::remove_dir_all(project.0.path().join("data")).unwrap();
    project.write("site/index.html", "2");
    let (third, files) = project.plan(&second, &[VOLUME]).unwrap();
    assert_eq!(settings_of(&third).seeds, settings_of(&first).seeds);
    assert_ne!(settings_of(&third).files, settings_of(&first).files);
    assert_eq!(sent(&files), settings_of(&third).files.into_values().collect());
    assert_eq!(files.notes, [""; 0]);
}

#[test]
fn data_is_copied_afresh_until_its_volume_exists() {
    let project = Project::new();
    let (first, _) = project.plan(&Value::Null, &[]).unwrap();
    project.write("data/table", "another row");
    let (second, _) = project.plan(&first, &[]).unwrap();
    assert_ne!(settings_of(&second).seeds, settings_of(&first).seeds);
    let (adopting, _) = project.plan(&Value::Null, &[VOLUME]).unwrap();
    assert!(settings_of(&adopting).seeds.is_empty());
}

#[test]
fn all_problems_are_reported_together() {
    let project = Project::new();
    project.write("site/.wh.a", "");
    fs::File::create(project.0.path().join("data/table")).unwrap().set_len(image::MAX_BYTES + 1).unwrap();
    let message = project.plan(&Value::Null, &[]).map(drop).unwrap_err().message;
    for part in
        ["site cannot be sent", "cannot be copied into volume shop_dir-data", "to start with an empty volume"]
    {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn an_older_manager_is_named_and_an_older_worker_is_tolerated() {
    let node = |role: &str, plugins: Value| json!({ "Spec": { "Role": role }, "Description": { "Hostname": role, "Engine": { "Plugins": plugins } } });
    let old = json!([{ "Type": "Network", "Name": "overlay" }]);
    check_managers(&[node("manager", json!([settings::plugin()])), node("worker", old.clone())], "db")
        .unwrap();
    assert!(check_managers(&[node("manager", old)], "db").unwrap_err().message.contains("`manager`"));
}

#[test]
fn a_checkout_without_a_deployed_directory_does_not_empty_it() {
    let project = Project::new();
    let (first, _) = project.plan(&Value::Null, &[]).unwrap();
    let site = project.0.path().join("site");
    fs::remove_dir_all(&site).unwrap();
    let failure = project.plan(&first, &[VOLUME]).err().unwrap();
    assert!(failure.message.contains("web has files at /srv"), "{}", failure.message);

    fs::create_dir(site).unwrap();
    assert!(project.plan(&first, &[VOLUME]).is_ok());
}
