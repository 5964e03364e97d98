//! Works out the scope with which a user keeps deploying some stacks as they are now. It does no I/O.

use std::str::FromStr;

use access_core::stacks::{Ports, STACK_LABEL, Scope, Shared};
use machine_cluster::users::{Listed, Role};
use serde_json::Value;

use super::facts::Facts;
use crate::deploy::swarm::items;

/// A value of `--stacks-of`.
#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub(super) user: String,
    stacks: Scope,
}

impl FromStr for Owner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (user, names) = text.split_once('=').ok_or("name a user and its stacks, such as ci=shop,blog")?;
        let mut stacks = Scope::default();
        stacks.stacks.extend(names.split(',').map(str::to_owned));
        stacks.check()?;
        Ok(Self { user: user.to_owned(), stacks })
    }
}

impl Owner {
    /// Returns whether this is the user, and it may change either all stacks or exactly these.
    pub(super) fn fits(&self, listed: &Listed) -> bool {
        listed.name == self.user
            && listed.role == Role::Deploy
            && listed.scope.as_ref().is_none_or(|scope| scope.stacks == self.stacks.stacks)
    }

    /// Returns the stacks, with the ports that their services publish and the foreign objects that they use.
    pub(super) fn scope(&self, facts: &Facts) -> Scope {
        let mut scope = self.stacks.clone();
        let is_own = |object: &Value| self.stacks.owns(object["Labels"][STACK_LABEL].as_str());
        let mut foreign = Vec::new();
        for spec in facts.services.iter().map(|service| &service["Spec"]).filter(|spec| is_own(spec)) {
            let ports = items(&spec["EndpointSpec"]["Ports"]).iter();
            scope
                .ports
                .extend(ports.filter_map(|port| port["PublishedPort"].to_string().parse::<Ports>().ok()));
            let template = &spec["TaskTemplate"];
            let container = &template["ContainerSpec"];
            for attachment in items(&template["Networks"]).iter().chain(items(&spec["Networks"])) {
                let network = facts.networks.iter().find(|it| it["Id"] == attachment["Target"]);
                foreign.extend(network.filter(|it| !is_own(it)).map(|it| ("network", &it["Name"])));
            }
            for (kind, list, id) in [("secret", "Secrets", "SecretID"), ("config", "Configs", "ConfigID")] {
                for reference in items(&container[list]) {
                    let file = facts.files.iter().find(|it| it["ID"] == reference[id]).map(|it| &it["Spec"]);
                    foreign.extend(file.filter(|it| !is_own(it)).map(|it| (kind, &it["Name"])));
                }
            }
            let volumes = items(&container["Mounts"]).iter().filter(|mount| mount["Type"] == "volume");
            let sources = volumes.map(|mount| &mount["Source"]).filter(|name| !self.names_volume(name));
            foreign.extend(sources.map(|name| ("volume", name)));
        }
        let shared =
            |(kind, name): (&str, &Value)| format!("{kind}:{}", name.as_str()?).parse::<Shared>().ok();
        scope.uses.extend(foreign.into_iter().filter_map(shared));
        scope
    }

    fn names_volume(&self, name: &Value) -> bool {
        let name = name.as_str().unwrap_or_default();
        self.stacks.stacks.iter().any(|stack| name.starts_with(&format!("{stack}_")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stack_keeps_its_ports_and_the_foreign_objects_that_it_uses() {
        let of = |stack: &str| json!({ STACK_LABEL: stack });
        let container = json!({
            "Secrets": [{ "SecretID": "s1" }, { "SecretID": "s2" }],
            "Mounts": [{ "Type": "volume", "Source": "shop_data" }, { "Type": "volume", "Source": "media" }],
        });
        let web = json!({
            "Labels": of("shop"),
            "EndpointSpec": { "Ports": [{ "PublishedPort": 8080 }, { "TargetPort": 80 }] },
            "TaskTemplate": { "ContainerSpec": container, "Networks": [{ "Target": "n1" }, { "Target": "n2" }] },
        });
        let other = json!({ "Labels": of("wiki"), "EndpointSpec": { "Ports": [{ "PublishedPort": 81 }] } });
        let facts = Facts {
            services: vec![json!({ "Spec": web }), json!({ "Spec": other })],
            networks: vec![
                json!({ "Id": "n1", "Name": "shop_default", "Labels": of("shop") }),
                json!({ "Id": "n2", "Name": "proxy" }),
            ],
            files: vec![
                json!({ "ID": "s1", "Spec": { "Name": "shop_key", "Labels": of("shop") } }),
                json!({ "ID": "s2", "Spec": { "Name": "tls" } }),
            ],
            ..Facts::default()
        };
        assert_eq!(
            "ci=shop,blog".parse::<Owner>().unwrap().scope(&facts).to_string(),
            "--stack blog --stack shop --port 8080 --use network:proxy --use secret:tls --use volume:media"
        );
        assert!(["ci", "ci="].iter().all(|text| text.parse::<Owner>().is_err()));
    }
}
