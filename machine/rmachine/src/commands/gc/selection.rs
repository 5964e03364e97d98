//! Decides whose the resources are that no machine of this storage path uses.
//!
//! The store's tag is not enough, because a copy of the storage path tags its resources alike. So a server is ours only if
//! this directory has also recorded its creation, and whatever a foreign server may need is foreign too.

use machine_driver::Resource;
use uuid::Uuid;

pub(super) struct Selection {
    resources: Vec<Resource>,
    store: Uuid,
    foreign_servers: Vec<Resource>,
}

impl Selection {
    pub(super) fn new(
        resources: Vec<Resource>,
        store: Uuid,
        is_server: impl Fn(&Resource) -> bool,
        was_created_here: impl Fn(Uuid) -> bool,
    ) -> Self {
        let is_ours = |server: &Resource| server.store == Some(store) && was_created_here(server.machine);
        let foreign_servers = resources.iter().filter(|it| is_server(it) && !is_ours(it)).cloned().collect();
        Self { resources, store, foreign_servers }
    }

    pub(super) fn all(&self) -> &[Resource] {
        &self.resources
    }

    pub(super) fn foreign_servers(&self) -> &[Resource] {
        &self.foreign_servers
    }

    /// Returns what this directory has created and lost, in the order of deletion.
    pub(super) fn own(&self) -> Vec<Resource> {
        let foreign = Vec::from_iter(&self.foreign_servers);
        let is_own = |it: &&Resource| it.store == Some(self.store) && !Self::is_needed_by(it, &foreign);
        self.resources.iter().filter(is_own).cloned().collect()
    }

    /// Returns whether the resource is one of these servers, belongs to one, or is shared within the store of one.
    pub(super) fn is_needed_by(resource: &Resource, servers: &[&Resource]) -> bool {
        let is_shared = machine_cloud::claims::is_shared(resource.machine);
        servers
            .iter()
            .any(|server| server.machine == resource.machine || is_shared && server.store == resource.store)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copys_server_keeps_its_key_and_its_network() {
        let [store, other_store, lost, of_copy, of_colleague, keyed] = [(); 6].map(|()| Uuid::new_v4());
        let network = machine_cloud::claims::id("a network");
        let resource = |(kind, name, machine, store): (&str, &str, Uuid, Uuid)| Resource {
            kind: kind.into(),
            id: name.into(),
            name: name.into(),
            machine,
            store: Some(store),
        };
        let mut resources = [
            ("server", "of the copy", of_copy, store),
            ("server", "lost", lost, store),
            ("server", "of a colleague", of_colleague, other_store),
            ("ssh_key", "key of the copy", of_copy, store),
            ("ssh_key", "key without a server", keyed, store),
            ("network", "network", network, store),
        ]
        .map(resource)
        .to_vec();
        let own = |resources: &[Resource]| -> Vec<String> {
            Selection::new(resources.to_vec(), store, Resource::is_server, |id| id == lost)
                .own()
                .into_iter()
                .map(|it| it.name)
                .collect()
        };
        assert_eq!(own(&resources), ["lost", "key without a server"]);
        resources.remove(0);
        assert_eq!(own(&resources), ["lost", "key of the copy", "key without a server", "network"]);

        let of_plugin = Selection::new(resources, store, |_| true, |id| id == lost).own();
        assert_eq!(Vec::from_iter(of_plugin.iter().map(|it| &it.name)), ["lost"]);
    }
}
