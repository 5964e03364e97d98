//! Spares the services that `docker stack deploy` has created a restart that nothing in their file calls for.
//!
//! A translation adds defaults that make a service behave as under Compose, and that Docker's client does not send. A
//! service that has run without them gets them with its next change.

use serde_json::Value;
use swarm_api::settings::OWN_NAMES_LABEL;
use swarm_api::volumes::BESIDE_LABEL;

use crate::defaults::has_replicas;
use crate::fields::{self, at, container, items, text};
use crate::lifetime::{UPDATE_SECTIONS, VOLUMES_LABEL, has_health_check};
use crate::{FileKind, IMAGE_LABEL, Lifetime, Service, differences, files};

/// The fields of a container whose change shows that the service restarts anyway. The others, such as the image's
/// digest and the ids of secrets, are not final when [`Service::keep_deployed`] is called.
const COMPARED: [&str; 7] = ["Args", "Command", "Env", "Healthcheck", "Hostname", "Mounts", "Sysctls"];

impl Service {
    /// Adapts the spec to that of the running service, wherever they differ only in spelling or in defaults. Call it
    /// before anything else changes the spec.
    pub fn keep_deployed(&mut self, deployed: &Value) {
        keep_spelling(&mut self.spec, deployed);
        self.keep_required_sources(deployed);
        // This label has no effect once the service's volumes exist.
        if differences(&container(&self.spec)["Mounts"], &container(deployed)["Mounts"]).is_empty() {
            self.spec["Labels"][BESIDE_LABEL] = deployed["Labels"][BESIDE_LABEL].clone();
        }
        // Its replicas may have data in anonymous volumes, which start-first would leave behind.
        let stops_first = deployed["UpdateConfig"]["Order"] != "start-first";
        if self.defaults.has_order && stops_first && has_replicas(deployed) && has_health_check(deployed) {
            for section in UPDATE_SECTIONS {
                self.spec[section]["Order"] = deployed[section]["Order"].clone();
                if deployed[section].is_null()
                    && self.spec[section].as_object().is_some_and(|it| it.len() == 2)
                {
                    self.spec[section].take();
                }
            }
        }
        if container(deployed)["Labels"][OWN_NAMES_LABEL].is_null() {
            let plain = self.without_defaults();
            let is_same =
                |field: &&str| differences(&container(&plain)[field], &container(deployed)[field]).is_empty();
            if COMPARED.iter().all(is_same) && plain["Labels"][IMAGE_LABEL] == deployed["Labels"][IMAGE_LABEL]
            {
                self.spec = plain;
                if self.defaults.has_restart_policy {
                    self.lifetime = Lifetime::Server;
                }
            }
        }
        fields::prune(&mut self.spec);
    }

    /// A bind mount that requires its source keeps doing so. Only some machines may have the directory, and the others
    /// must not start the service on an empty one.
    fn keep_required_sources(&mut self, deployed: &Value) {
        let is_created = |mount: &Value| mount["BindOptions"]["CreateMountpoint"] == true;
        let mut writes_to_created = false;
        for mount in
            at(&mut self.spec, "C.Mounts").as_array_mut().into_iter().flatten().filter(|it| is_created(it))
        {
            if items(&container(deployed)["Mounts"])
                .iter()
                .any(|old| old["Source"] == mount["Source"] && !is_created(old))
            {
                mount["BindOptions"]["CreateMountpoint"].take();
            } else {
                writes_to_created |= mount["ReadOnly"] != true;
            }
        }
        if self.defaults.has_volumes_label && !writes_to_created {
            self.spec["Labels"][VOLUMES_LABEL].take();
        }
    }

    fn without_defaults(&self) -> Value {
        let mut spec = self.spec.clone();
        at(&mut spec, "C.Labels")[OWN_NAMES_LABEL].take();

        if self.defaults.has_restart_policy {
            at(&mut spec, "T.RestartPolicy").take();
        }
        for network in at(&mut spec, "T.Networks").as_array_mut().into_iter().flatten() {
            if self.defaults.networks_with_hostname.contains(&text(&network["Target"])) {
                network["Aliases"].as_array_mut().map(Vec::pop);
            }
        }
        fields::prune(&mut spec);
        spec
    }
}

/// Compose sorts `extra_hosts`, and hides whether the file spells out a secret's default target.
fn keep_spelling(spec: &mut Value, deployed: &Value) {
    let hosts = &container(deployed)["Hosts"];
    let sorted = |hosts: &Value| items(hosts).iter().map(text).collect::<std::collections::BTreeSet<_>>();
    if sorted(hosts) == sorted(&container(spec)["Hosts"]) {
        *at(spec, "C.Hosts") = hosts.clone();
    }
    let target = |reference: &Value| files::absolute(FileKind::Secret, &text(&reference["File"]["Name"]));
    for reference in files::references(spec, FileKind::Secret) {
        if let Some(old) =
            items(&container(deployed)["Secrets"]).iter().find(|old| target(old) == target(reference))
        {
            reference["File"]["Name"] = old["File"]["Name"].clone();
        }
    }
}
