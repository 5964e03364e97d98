//! Collects the images that run with access to a host. Users with the role `deploy` may not replace these images.
//!
//! An image loaded on a worker stays there. An image loaded on a manager can reach every machine, through the cluster's
//! endpoint or Kubernetes. Before a manager loads an image, it therefore asks all machines for their protected images.
//! If any query goes unanswered, the load is refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use access_core::deploy::Surroundings;
use access_core::images::Protected;
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use engine_client::{Client, Request};
use http::Method;
use serde_json::Value;
use swarm_api::ApiError;
use swarm_core::State;
use swarm_endpoint::BoxFuture;
use tokio::task::JoinSet;

use super::{Membership, Node};
use crate::access::{docker, kubernetes};
use crate::api::peer::PeerRequest;

pub(super) const TASK_LABEL: &str = "com.docker.swarm.task.id";
/// The unit directories that only systemd has. Our supervisor does not read them.
const SYSTEMD_UNIT_DIRS: [&str; 5] = [
    "/etc/systemd/system.attached",
    "/run/systemd/system.attached",
    "/run/systemd/transient",
    "/run/systemd/generator.early",
    "/run/systemd/generator.late",
];
const ENGINE_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Returns the images that a load through this machine must not replace.
    pub(crate) fn protected_images(&self) -> BoxFuture<'_, Result<Protected, String>> {
        Box::pin(async move {
            let collected = self.collect_protected().await;
            collected
                .map_err(|error| format!("could not check which images run with access to a host: {error:#}"))
        })
    }

    async fn collect_protected(&self) -> Result<Protected> {
        let api = &self.membership.api;
        let mut protected = self.images_of_machine().await?;
        if !self.is_manager() {
            let answer =
                self.membership.call_manager(Method::GET, "/swarm-node/cluster-images", Bytes::new()).await?;
            protected.merge(&serde_json::from_slice::<Protected>(&answer)?);
            return Ok(protected);
        }
        protected.merge(&self.images_of_cluster().await?);
        let mut machines = api.registry.snapshot_of_machines().await?.machines;
        machines.remove(&api.machine);
        let mut calls = JoinSet::new();
        for machine in machines.into_values() {
            calls.spawn(query(Arc::clone(&self.membership), machine.api));
        }
        for answer in calls.join_all().await {
            protected.merge(&answer?);
        }
        Ok(protected)
    }

    /// Returns the protected images of services (including their rollback specs), fleet units and Kubernetes. Only a
    /// manager knows them.
    pub(super) async fn images_of_cluster(&self) -> Result<Protected> {
        let api = &self.membership.api;
        let mut cluster = Surroundings::default();
        cluster.host_volumes.extend(self.endpoint.mounting_volumes().await?);
        let of_services = |state: &State| -> Result<Protected, ApiError> {
            docker::survey(&mut cluster, state);
            let mut protected = Protected::default();
            for spec in docker::specs(state).filter(|spec| cluster.check_service(spec).is_err()) {
                protected.add_service(spec);
            }
            Ok(protected)
        };
        let mut protected = self.control.read(of_services).await?;
        for (name, unit) in &api.registry.snapshot().await?.units {
            protected.add_named_unit(name.as_str(), &unit.options.to_text());
        }
        kubernetes::protect_images(api, &mut protected).await?;
        Ok(protected)
    }

    /// Returns the images of this machine's own units, and of its containers that are not swarm tasks. Only
    /// administrators can create such units and containers.
    pub(super) async fn images_of_machine(&self) -> Result<Protected> {
        let mut protected = tokio::task::spawn_blocking(|| images_of_units(Path::new("/"))).await?;
        let engine = Client::local(&self.membership.engine_socket(), ENGINE_TIMEOUT);
        let containers: Vec<Value> = engine.json(&Request::get("/containers/json").with("all", "1")).await?;
        for container in containers.iter().filter(|it| it["Labels"][TASK_LABEL].is_null()) {
            let [image, name] =
                [&container["Image"], &container["Names"][0]].map(|it| it.as_str().unwrap_or_default());
            protected.add_for(image, name);
        }
        Ok(protected)
    }
}

/// Queries another machine's protected images. Fails if that machine runs an earlier release. Earlier releases lack
/// this call, and their engines protect no images.
async fn query(membership: Arc<Membership>, url: String) -> Result<Protected> {
    let address = url.trim_start_matches("https://");
    let answer = membership.exchange(PeerRequest::get(address, "/swarm-node/machine-images")).await;
    let (status, body) = answer.with_context(|| format!("the machine at {address}"))?;
    ensure!(
        status.is_success(),
        "the machine at {address} answers {status}: start its engine, or upgrade it"
    );
    Ok(serde_json::from_slice(&body)?)
}

/// Returns the images that the unit files below `root` use. Searches all unit directories of our supervisor and of
/// systemd.
fn images_of_units(root: &Path) -> Protected {
    let mut protected = Protected::default();
    let mut directories = units_core::Options::system().unit_dirs;
    directories.extend(SYSTEMD_UNIT_DIRS.map(PathBuf::from));
    for directory in directories {
        let relative = directory.strip_prefix("/").unwrap_or(&directory);
        add_units(&root.join(relative), &mut protected);
    }
    protected
}

/// Adds the images of the unit files and drop-ins in a directory. A file that root cannot read is skipped, since it
/// cannot run either.
fn add_units(directory: &Path, protected: &mut Protected) {
    for path in fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()) {
        match path.extension().and_then(|it| it.to_str()) {
            Some("d") if !path.is_symlink() => add_units(&path, protected),
            Some("service" | "socket" | "conf") if path.is_file() => {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                protected
                    .add_named_unit(&name, &String::from_utf8_lossy(&fs::read(&path).unwrap_or_default()));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_protects_its_image_wherever_it_is_installed() {
        for file in [
            "etc/systemd/system/a.service",
            "etc/systemd/system/a.service.d/b.conf",
            "etc/systemd/system/a.socket",
            "run/systemd/system/a.service",
            "run/systemd/transient/a.service",
            "run/systemd/generator.late/a.service",
            "usr/local/lib/systemd/system/a.service",
            "usr/lib/systemd/system/a.service",
            "lib/systemd/system/a.service",
        ] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "ExecStartPre=docker run agent\n").unwrap();
            let protected = images_of_units(root.path());
            assert!(protected.check("agent").is_err(), "{file}");
            assert_eq!(protected.check("shop"), Ok(()));
        }
    }
}
