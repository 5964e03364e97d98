//! The table of containers, with lookup by ID, ID prefix or name.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use engine_core::network::links;
use engine_core::{Error, Result};

use super::Daemon;
use super::container::Container;

impl Daemon {
    /// Finds a container by its full ID, then by its name, then by a unique ID prefix.
    pub fn container(&self, name: &str) -> Result<Arc<Container>> {
        self.containers.find(name)
    }

    /// Returns all containers, running or not, ordered by ID.
    pub fn containers(&self) -> Vec<Arc<Container>> {
        self.containers.all()
    }
}

/// All containers and the names that are taken.
#[derive(Default)]
pub(crate) struct Containers {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    by_id: BTreeMap<String, Arc<Container>>,
    /// The container ID for each name. A name is reserved before the container is created, and released when the
    /// container is removed.
    names: HashMap<String, String>,
    /// Maps each link target to the IDs of the containers that were created with a link to it. This index saves a
    /// search when the target starts.
    linking: HashMap<String, BTreeSet<String>>,
}

impl Containers {
    fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect("no code panics holding it")
    }

    /// Finds a container by Docker's rules: full ID first, then name, then unique ID prefix.
    pub(crate) fn find(&self, text: &str) -> Result<Arc<Container>> {
        if text.is_empty() {
            return Err(Error::bad("invalid name or ID supplied: \"\""));
        }
        let inner = self.inner();
        let name = text.strip_prefix('/').unwrap_or(text);
        let by_name = || inner.names.get(name).and_then(|id| inner.by_id.get(id));
        if let Some(found) = inner.by_id.get(text).or_else(by_name) {
            return Ok(found.clone());
        }
        let mut starts = inner.by_id.range(text.to_owned()..).take_while(|(id, _)| id.starts_with(text));
        match (starts.next(), starts.next()) {
            (Some((_, found)), None) => Ok(found.clone()),
            (Some(_), Some(_)) => {
                Err(Error::missing(format!("multiple IDs found with provided prefix: {text}")))
            }
            _ => Err(Error::missing(format!("No such container: {text}"))),
        }
    }

    pub(crate) fn all(&self) -> Vec<Arc<Container>> {
        self.inner().by_id.values().cloned().collect()
    }

    /// Reserves a name for a container that is being created.
    pub(crate) fn reserve(&self, name: &str, id: &str) -> Result<()> {
        let mut inner = self.inner();
        match inner.names.get(name) {
            Some(other) => Err(Error::conflict(format!(
                "Conflict. The container name \"/{name}\" is already in use by container \"{other}\". You have to remove (or rename) that container to be able to reuse that name."
            ))),
            None => {
                inner.names.insert(name.to_owned(), id.to_owned());
                Ok(())
            }
        }
    }

    pub(crate) fn release(&self, name: &str) {
        self.inner().names.remove(name);
    }

    pub(crate) fn insert(&self, container: Arc<Container>) {
        let targets: Vec<String> =
            links::targets(&container.record().host).map(|(id, _)| id.to_owned()).collect();
        let mut inner = self.inner();
        for target in targets {
            inner.linking.entry(target).or_default().insert(container.id.clone());
        }
        inner.by_id.insert(container.id.clone(), container);
    }

    /// Returns the containers that were created with a link to the container `id`.
    pub(crate) fn linking_to(&self, id: &str) -> Vec<Arc<Container>> {
        let inner = self.inner();
        inner.linking.get(id).into_iter().flatten().filter_map(|id| inner.by_id.get(id).cloned()).collect()
    }

    pub(crate) fn remove(&self, container: &Container) {
        let name = container.name();
        let mut inner = self.inner();
        inner.by_id.remove(&container.id);
        inner.linking.retain(|_, from| {
            from.remove(&container.id);
            !from.is_empty()
        });
        if inner.names.get(&name).is_some_and(|id| *id == container.id) {
            inner.names.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine_core::record::Record;

    fn add(all: &Containers, id: &str, name: &str) {
        all.reserve(name, id).unwrap();
        let record = Record { id: id.into(), name: name.into(), ..Record::default() };
        all.insert(Arc::new(Container::new("/nonexistent".into(), record)));
    }

    #[test]
    fn finding() {
        let all = Containers::default();
        add(&all, "aabb", "web");
        add(&all, "aacc", "db");
        assert_eq!(all.find("/web").unwrap().id, "aabb");
        assert_eq!(all.find("aac").unwrap().id, "aacc");
        assert!(all.find("aa").err().unwrap().message.starts_with("multiple IDs"));
        assert_eq!(all.find("").err().unwrap().message, "invalid name or ID supplied: \"\"");
        assert!(
            all.reserve("web", "x")
                .err()
                .unwrap()
                .message
                .contains("\"/web\" is already in use by container \"aabb\"")
        );
        all.remove(&all.find("web").unwrap());
        assert!(all.find("web").is_err() && all.reserve("web", "x").is_ok());
    }
}
