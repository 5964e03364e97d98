//! Tests of whole translations. Those in `with_compose` run the real Compose. The others write its model by hand, with
//! the project `shop` in /shop.

mod changes;
mod paths;
mod services;
mod with_compose;

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::fields::container;
use crate::{Deployment, Entry, Files, Options, Problem, Service, translate};

pub(crate) fn compose_plugin() -> PathBuf {
    let client = test_kit::installed("docker-current").expect("`docker-current` is in PATH");
    client.canonicalize().unwrap().with_file_name("cli-plugins/docker-compose")
}

/// The files below /shop, each with its content and mode. A name that ends in a slash is a directory.
struct Workstation<'a>(&'a [(&'a str, &'a str, u32)]);

impl Workstation<'_> {
    fn find(&self, path: &Path) -> Option<&(&str, &str, u32)> {
        self.0.iter().find(|(name, ..)| Path::new("/shop").join(name) == path)
    }
}

impl Files for Workstation<'_> {
    fn entry(&self, path: &Path) -> Result<Entry, String> {
        Ok(match self.find(path) {
            None => Entry::Missing,
            Some((name, ..)) if name.ends_with('/') => Entry::Directory,
            Some((_, content, mode)) => {
                Entry::File { size: content.len() as u64, mode: *mode, uid: 7, gid: 8 }
            }
        })
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, String> {
        Ok(self.find(path).unwrap().1.into())
    }

    fn sample(&self, directory: &Path) -> Vec<PathBuf> {
        let paths = self.0.iter().map(|(name, ..)| Path::new("/shop").join(name));
        paths.filter(|path| path.starts_with(directory)).collect()
    }

    fn variable(&self, name: &str) -> Option<String> {
        (name == "TOKEN").then(|| "hunter2".to_owned())
    }
}

/// Translates a model whose paths are still relative. Each service gets an image.
fn attempt(mut model: Value, files: &[(&str, &str, u32)]) -> Result<Deployment, Vec<Problem>> {
    model["name"] = "shop".into();
    for service in model["services"].as_object_mut().unwrap().values_mut() {
        service["image"] = "app".into();
    }
    let resolved = serde_json::from_str(&model.to_string().replace("\"./", "\"/shop/")).unwrap();
    translate(&resolved, &Workstation(files), &Options::new("/shop".into(), model))
}

fn deploy(services: Value) -> Deployment {
    attempt(json!({ "services": services }), &[]).unwrap()
}

/// Returns the places of the problems, in order.
fn refusals(model: Value, files: &[(&str, &str, u32)]) -> Vec<String> {
    let mut places: Vec<_> =
        attempt(model, files).unwrap_err().into_iter().map(|problem| problem.path).collect();
    places.sort();
    places
}

fn service<'a>(deployment: &'a Deployment, key: &str) -> &'a Service {
    deployment.services.iter().find(|service| service.key == key).unwrap()
}

fn container_of<'a>(deployment: &'a Deployment, key: &str) -> &'a Value {
    container(&service(deployment, key).spec)
}

fn settings_of(deployment: &Deployment, key: &str) -> Value {
    serde_json::from_str(container_of(deployment, key)["Sysctls"][swarm_api::settings::KEY].as_str().unwrap())
        .unwrap()
}

fn bind(source: &str, target: &str, is_read_only: bool) -> Value {
    json!({ "type": "bind", "source": source, "target": target, "read_only": is_read_only, "bind": {} })
}
