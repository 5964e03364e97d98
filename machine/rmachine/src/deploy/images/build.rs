//! Builds a project's images with the stock `docker compose build`, on one machine of each of the cluster's
//! architectures. Neither a registry nor an engine on the workstation is needed.
//!
//! A build gives access to its machine, so the role `deploy` may not build on the cluster. Such a user builds with the
//! engine that `docker` talks to, and the images are pushed. The owner of a stack may push only names below the stack's
//! name, so its images travel under such names. The services keep theirs, because they pin the images by id.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::Duration;

use engine_client::Request;
use machine_cluster::cluster;
use machine_control::credential;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use serde_json::Value;
use swarm_api::Node;
use swarm_api::images::marker;

use super::{Images, Service, builders, inspect};
use crate::commands::config::Reach;
use crate::commands::image::push::{self, neutral_client, no_client, wait};
use crate::manager::Manager;

const BUILD_TIMEOUT: Duration = Duration::from_hours(12);

/// The ids of each image that was built, by its name and its architecture.
type Builds = BTreeMap<String, BTreeMap<String, String>>;

/// What to build.
struct Order<'a> {
    compose: &'a [OsString],
    services: Vec<&'a str>,
    images: Vec<String>,
}

impl Images<'_> {
    /// Builds the images of the services that have `build`, and pins them in all services that name them. `compose` has
    /// the flags that select the project.
    pub(crate) fn build(
        &self,
        stack: &str,
        compose: &[OsString],
        services: &mut [Service<'_>],
    ) -> Result<(), Failure> {
        let built = || services.iter().filter(|service| service.is_built);
        let images = Vec::from_iter(built().map(Service::image).collect::<BTreeSet<_>>());
        if images.is_empty() {
            return Ok(());
        }
        let order = Order { compose, services: built().map(|service| service.name).collect(), images };
        let user = credential::user(&self.context.store.cluster(self.cluster));
        let builds = match user {
            Some(user) if user.role != access_core::Role::Admin => {
                let name = |image: &String| match &user.scope {
                    Some(scope) if scope.check_image(image).is_err() => {
                        let service =
                            built().find(|service| service.image() == *image).map_or("", |it| it.name);
                        format!("{stack}/build:{service}")
                    }
                    _ => image.clone(),
                };
                self.build_here(&order, &Vec::from_iter(order.images.iter().map(name)))?
            }
            _ => self.build_on_cluster(&order)?,
        };
        for service in services {
            if let Some(ids) = builds.get(&service.image()) {
                service.pin_build(&Vec::from_iter(ids.values().map(String::as_str)).join(","));
            }
        }
        Ok(())
    }

    fn build_on_cluster(&self, order: &Order<'_>) -> Result<Builds, Failure> {
        let nodes: Vec<Node> =
            self.manager.call(async |engine| engine.json(&Request::get("/nodes")).await)?;
        let mut machines = cluster::all_machines(self.context, self.cluster)?;
        let mut builds = Builds::new();
        for (architecture, hostnames) in builders::candidates(&nodes) {
            let builder = first_reachable(&mut machines, &hostnames).map_err(|failure| {
                failure.within(&format!("no {architecture} machine can build the images"))
            })?;
            let reach = Reach {
                url: builder.machine.url()?,
                keys: builder.machine.place.dir.display().to_string(),
                address: String::new(),
            };
            eprintln!("Building {} on {}", order.services.join(", "), builder.machine.record.name);
            let mut docker = neutral_client();
            // The plugins start programs of their own, which get the variables but not the flags.
            docker
                .env("DOCKER_HOST", &reach.url)
                .env("DOCKER_CERT_PATH", &reach.keys)
                .env("DOCKER_TLS_VERIFY", "1");
            docker.env("BUILDX_BUILDER", "default");
            order.run(docker)?;
            for name in &order.images {
                let (architecture, id) = mark(&builder, name)?;
                builds.entry(name.clone()).or_default().entry(architecture).or_insert(id);
            }
            if !builders::all_fetch_images(&nodes) {
                push::to_cluster(self.context, self.cluster, &order.images, Some(reach))?;
            }
        }
        Ok(builds)
    }

    /// Builds with the user's own engine. `names` has the name under which each of the order's images is pushed.
    fn build_here(&self, order: &Order<'_>, names: &[String]) -> Result<Builds, Failure> {
        eprintln!(
            "Building {} with your own Docker, since only administrators build on the cluster",
            order.services.join(", ")
        );
        order.run(Command::new("docker"))?;
        for (image, name) in order.images.iter().zip(names).filter(|(image, name)| image != name) {
            push::output(Command::new("docker").args(["tag", "--", image, name]))?;
        }
        let pushed = push::to_cluster(self.context, self.cluster, names, None)?;
        Ok(order.images.iter().cloned().zip(pushed.into_iter().map(|build| [build].into())).collect())
    }
}

impl Order<'_> {
    fn run(&self, mut docker: Command) -> Result<(), Failure> {
        docker.arg("compose").args(self.compose).args(["build", "--"]).args(&self.services);
        // An attestation has the time of its build, and would make every build a new image.
        docker.env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        let child = docker.stdin(Stdio::null()).stdout(std::io::stderr()).spawn();
        let status =
            child.and_then(|mut child| wait(&mut child, BUILD_TIMEOUT)).map_err(|error| no_client(&error))?;
        if status.success() {
            return Ok(());
        }
        Err(Failure::new("the build has failed, so no service was changed").hint("its reason is above"))
    }
}

/// Connects to the first of the nodes with these host names that this workstation knows and reaches.
fn first_reachable(machines: &mut Vec<Machine>, hostnames: &[&str]) -> Result<Manager, Failure> {
    let mut last = Failure::new(format!("this workstation does not know {}", hostnames.join(" or ")))
        .hint("`rmachine ls` brings its list of machines up to date");
    for hostname in hostnames {
        // A host's name may be the first part of its machine's name.
        let has_name =
            |name: &str| name.eq_ignore_ascii_case(hostname) || name.split('.').next() == Some(hostname);
        let Some(index) = machines.iter().position(|it| has_name(it.record.name.as_str())) else { continue };
        match Manager::at(machines.swap_remove(index)) {
            Ok(builder) => return Ok(builder),
            Err(failure) => {
                eprintln!("warning: {hostname} cannot build: {}", failure.message);
                last = failure;
            }
        }
    }
    Err(last)
}

/// Marks a new image as the cluster's, so that it outlives its name and is removed if no service comes to use it.
/// Returns its architecture and its id.
fn mark(builder: &Manager, name: &str) -> Result<(String, String), Failure> {
    builder.call(async |engine| {
        let image: Value = engine.json(&inspect(name)).await?;
        let [architecture, id] =
            ["Architecture", "Id"].map(|key| image[key].as_str().unwrap_or_default().to_owned());
        engine.call(&Request::post(format!("/images/{id}/tag")).with("repo", &marker(name, &id))).await?;
        Ok((architecture, id))
    })
}
