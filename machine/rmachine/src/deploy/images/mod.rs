//! Pins the image of each service of a deployment: a registry's image to its digest, and a pushed or built one to its
//! ids. The cluster then brings the image to the machines that run the service.
//!
//! [`Images::resolve`] changes nothing and runs before the plan. [`Images::build`] runs after the user has agreed.

mod build;
mod builders;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use engine_client::{Client, Error, Request};
use futures_util::future::join_all;
use http::{HeaderValue, StatusCode};
use machine_cluster::applied::Applied;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::{Value, json};
use swarm_api::images::{PIN_LABEL, PUSHED_PATH, SOURCE_LABEL, is_tag, repository, short_name};

use crate::manager::Manager;

/// How long an upload may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// One service of a deployment.
pub(crate) struct Service<'a> {
    /// The service's key in the Compose file.
    pub(crate) name: &'a str,
    /// The wanted spec, which gets the pin.
    pub(crate) spec: &'a mut Value,
    /// The spec that the swarm has.
    pub(crate) deployed: Option<&'a Value>,
    pub(crate) is_built: bool,
    pub(crate) resolve: Resolve,
}

/// When a registry is asked what an image's name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resolve {
    Always,
    /// Only if the deployed service has an image of another name.
    Changed,
    Never,
}

/// The images of one cluster.
pub(crate) struct Images<'a> {
    context: &'a Context,
    cluster: &'a MachineName,
    manager: &'a Manager,
    /// Whether the manager gets the user's logins to registries.
    pub(crate) with_registry_auth: bool,
}

/// What the manager has found out about an image's name.
enum Lookup {
    /// The registry's answer.
    Found(Value),
    /// The registry's error, and the digest with which the manager once pulled the image.
    Failed { reason: String, pulled: Option<String> },
}

impl<'a> Images<'a> {
    pub(crate) fn new(context: &'a Context, cluster: &'a MachineName, manager: &'a Manager) -> Self {
        Self { context, cluster, manager, with_registry_auth: true }
    }

    /// Pins the specs, and returns warnings. A service whose image is built gets the pin that it has in the swarm.
    pub(crate) fn resolve(&self, services: &mut [Service<'_>]) -> Result<Vec<String>, Failure> {
        let built: BTreeSet<_> = services.iter().filter(|it| it.is_built).map(Service::image).collect();
        let names = services.iter().map(Service::image).filter(|name| !built.contains(name));
        let pushed = self.pushed(&names.collect())?;
        let mut unresolved = Vec::new();
        for service in services {
            let name = service.image();
            if !built.contains(&name) {
                service.spell_as_docker();
            }
            service.keep_deployed_image();
            if built.contains(&name) {
                let deployed =
                    service.deployed.and_then(|spec| container(spec)["Labels"][PIN_LABEL].as_str());
                service.pin_build(deployed.unwrap_or_default());
            } else if let Some(ids) = pushed.get(&name) {
                service.unpin();
                container_mut(service.spec)["Labels"][PIN_LABEL] = ids.join(",").into();
            } else if service.resolve == Resolve::Never && is_tag(&name) {
                service.unpin();
            } else if is_tag(&name) && (service.resolve == Resolve::Always || !service.has_deployed_image()) {
                unresolved.push((name, service));
            }
        }
        let lookups = self.look_up(unresolved.iter().map(|(name, _)| name.clone()).collect())?;
        let warnings =
            unresolved.into_iter().filter_map(|(name, service)| service.pin_digest(&lookups[&name]));
        Ok(Vec::from_iter(warnings.collect::<BTreeSet<_>>()))
    }

    /// Gives the cluster the image `id` from an archive for `docker load`, unless the manager has that image. The leader
    /// makes the second copy when a service uses the image.
    pub(crate) fn store(&self, id: &str, archive: &Path) -> Result<(), Failure> {
        self.manager.call(async |engine| match engine.call(&inspect(id)).await {
            Err(Error::Status(StatusCode::NOT_FOUND, _)) => engine.load_file(archive, STALL_TIMEOUT).await,
            found => found.map(drop),
        })
    }

    /// Returns the ids of those of the images that were pushed.
    fn pushed(&self, names: &BTreeSet<String>) -> Result<BTreeMap<String, Vec<String>>, Failure> {
        let mut request = Request::get(PUSHED_PATH);
        request.query.extend(names.iter().map(|name| ("name".to_owned(), name.clone())));
        let answer = self.manager.call(async |engine| match engine.json(&request).await {
            Err(Error::Status(StatusCode::NOT_FOUND | StatusCode::FORBIDDEN, _)) => Ok(None),
            pushed => pushed.map(Some),
        });
        if let Some(pushed) = answer? {
            return Ok(pushed);
        }
        // Managers up to 0.5.0 lack the route.
        let store = Applied::open(self.context, self.cluster)?;
        let mut pushed = BTreeMap::new();
        for name in names {
            pushed.insert(name.clone(), Vec::from_iter(store.builds(name)?.into_values()));
        }
        pushed.retain(|_, ids| !ids.is_empty());
        Ok(pushed)
    }

    /// Lets the manager ask the registries, all at once.
    fn look_up(&self, names: BTreeSet<String>) -> Result<BTreeMap<String, Lookup>, Failure> {
        let mut requests = Vec::new();
        for name in &names {
            let mut request = Request::get(format!("/distribution/{name}/json"));
            if self.with_registry_auth {
                let login = HeaderValue::try_from(engine_cli::registry_auth(name).map_err(Failure::new)?);
                let login =
                    login.map_err(|error| Failure::because(format!("invalid login for {name}"), &error))?;
                request.headers.insert("x-registry-auth", login);
            }
            requests.push(request);
        }
        let lookups = self.manager.call(async |engine| {
            Ok(join_all(names.iter().zip(&requests).map(|(name, it)| look_up(engine, name, it))).await)
        })?;
        Ok(names.into_iter().zip(lookups).collect())
    }
}

async fn look_up(engine: &Client, name: &str, request: &Request) -> Lookup {
    let reason = match engine.json::<Value>(request).await {
        Ok(found) if found["Descriptor"]["digest"].is_string() => return Lookup::Found(found),
        Ok(_) => "it has named no digest".to_owned(),
        Err(Error::Timeout(_)) => "it does not answer".to_owned(),
        Err(error) => error.to_string(),
    };
    // If the manager lacks the image, the user gets a warning with the registry's reason.
    let image: Value = engine.json(&inspect(name)).await.unwrap_or_default();
    let digests = image["RepoDigests"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut own = digests.filter(|digest| repository(digest) == repository(name));
    Lookup::Failed { reason, pulled: own.find_map(|digest| Some(digest.split_once('@')?.1.to_owned())) }
}

impl Service<'_> {
    /// Returns the shortest spelling of the wanted image.
    fn image(&self) -> String {
        short_name(image_of(self.spec)).to_owned()
    }

    fn has_deployed_image(&self) -> bool {
        self.deployed.is_some_and(|deployed| image_of(deployed) == image_of(self.spec))
    }

    /// Docker's client respells the image at every update, so `docker service scale` would restart a service that has
    /// another spelling.
    fn spell_as_docker(&mut self) {
        let name = self.image();
        if is_tag(&name) {
            let tag = if repository(&name) == name { ":latest" } else { "" };
            container_mut(self.spec)["Image"] = format!("{name}{tag}").into();
        }
    }

    /// Takes over the deployed spelling, digest and platforms, if the service has an image of the same name.
    fn keep_deployed_image(&mut self) {
        let Some(deployed) = self.deployed else { return };
        let image = image_of(deployed);
        let name = image.split('@').next().unwrap_or_default();
        if [short_name(image), short_name(name)].contains(&self.image().as_str()) {
            container_mut(self.spec)["Image"] = image.into();
            self.set_platforms(&deployed["TaskTemplate"]["Placement"]["Platforms"]);
        }
    }

    /// Removes a digest that [`Service::keep_deployed_image`] has added, and that image's platforms.
    fn unpin(&mut self) {
        let Some((name, _)) = image_of(self.spec).split_once('@') else { return };
        container_mut(self.spec)["Image"] = name.to_owned().into();
        if let Some(Value::Object(placement)) = self.spec.pointer_mut("/TaskTemplate/Placement") {
            placement.remove("Platforms");
        }
    }

    /// Pins the image that was built. `ids` is empty before the service's first build.
    fn pin_build(&mut self, ids: &str) {
        self.unpin();
        let container = container_mut(self.spec);
        if !ids.is_empty() {
            container["Labels"][PIN_LABEL] = ids.into();
        }
        container["Labels"][SOURCE_LABEL] = container["Image"].clone();
    }

    /// Pins a registry's image. Returns a warning if the registry has not answered.
    fn pin_digest(&mut self, lookup: &Lookup) -> Option<String> {
        let (reason, pulled) = match lookup {
            Lookup::Found(found) => {
                let digest = found["Descriptor"]["digest"].as_str().unwrap_or_default();
                if !image_of(self.spec).ends_with(digest) {
                    self.set_digest(digest);
                    self.set_platforms(&platforms(found));
                }
                return None;
            }
            Lookup::Failed { reason, pulled } => (reason, pulled),
        };
        let name = image_of(self.spec).split('@').next().unwrap_or_default().to_owned();
        let outcome = if self.has_deployed_image() {
            "the deployed image stays"
        } else if let Some(digest) = pulled {
            self.set_digest(digest);
            "the image that the manager has pulled before is deployed"
        } else {
            "each machine must have it or pull it, unless you send it with `rmachine image push`"
        };
        Some(format!("the registry of {name} could not be asked ({reason}), so {outcome}"))
    }

    fn set_digest(&mut self, digest: &str) {
        self.unpin();
        let name = image_of(self.spec);
        let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
        let image = format!("{name}{}@{digest}", if has_tag { "" } else { ":latest" });
        container_mut(self.spec)["Image"] = image.into();
    }

    /// Sets the platforms on which the service may run, unless the Compose file has chosen them.
    fn set_platforms(&mut self, platforms: &Value) {
        let is_chosen = self.spec["TaskTemplate"]["Placement"]["Platforms"][0].is_object();
        if !is_chosen && platforms[0].is_object() {
            self.spec["TaskTemplate"]["Placement"]["Platforms"] = platforms.clone();
        }
    }
}

/// Converts a registry's platforms to those of a spec, as Docker's client does.
fn platforms(found: &Value) -> Value {
    let platform = |platform: &Value| match platform["architecture"].as_str() {
        // Nodes report ARM with its version, so no node would match.
        None | Some("arm") => json!({ "OS": platform["os"] }),
        Some(architecture) => json!({ "Architecture": architecture, "OS": platform["os"] }),
    };
    found["Platforms"].as_array().into_iter().flatten().map(platform).collect()
}

fn inspect(image: &str) -> Request {
    Request::get(format!("/images/{image}/json"))
}

fn image_of(spec: &Value) -> &str {
    container(spec)["Image"].as_str().unwrap_or_default()
}

fn container(spec: &Value) -> &Value {
    &spec["TaskTemplate"]["ContainerSpec"]
}

fn container_mut(spec: &mut Value) -> &mut Value {
    &mut spec["TaskTemplate"]["ContainerSpec"]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(image: &str) -> Value {
        json!({"TaskTemplate": {"ContainerSpec": {"Image": image}}})
    }

    #[test]
    fn a_registry_that_does_not_answer_leaves_the_image_that_the_cluster_has() {
        let pinned = |deployed: &str, lookup: Lookup| {
            let deployed = spec(deployed);
            let mut wanted = spec("web");
            let mut service = Service {
                name: "web",
                spec: &mut wanted,
                deployed: Some(&deployed),
                is_built: false,
                resolve: Resolve::Always,
            };
            service.keep_deployed_image();
            let warns = service.pin_digest(&lookup).is_some();
            (image_of(&wanted).to_owned(), warns)
        };
        let found = |digest: &str| Lookup::Found(json!({"Descriptor": {"digest": digest}}));
        let failed =
            |pulled: Option<&str>| Lookup::Failed { reason: "off".into(), pulled: pulled.map(Into::into) };
        assert_eq!(pinned("web:latest@sha256:a", found("sha256:b")), ("web:latest@sha256:b".into(), false));
        assert_eq!(pinned("library/web@sha256:a", found("sha256:a")), ("library/web@sha256:a".into(), false));
        assert_eq!(
            pinned("web:latest@sha256:a", failed(Some("sha256:b"))),
            ("web:latest@sha256:a".into(), true)
        );
        assert_eq!(pinned("web:1@sha256:a", failed(Some("sha256:b"))), ("web:latest@sha256:b".into(), true));
        assert_eq!(pinned("web:1@sha256:a", failed(None)), ("web".into(), true));
    }
}
