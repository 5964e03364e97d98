//! Lets a call wait for a value that another call provides, because the calls of a build arrive in any order.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use engine_grpc::{Code, Status};

/// How long a call waits for another call to provide a value. The wait is long because each connection over ssh has to
/// log in first.
pub(crate) const WAIT: Duration = Duration::from_secs(60);

/// A registry of values, keyed by IDs that clients choose.
pub(crate) struct Rendezvous<T> {
    /// What the values are called in errors.
    noun: &'static str,
    values: watch::Sender<HashMap<String, Arc<T>>>,
}

/// A guard that keeps a value registered until it is dropped.
pub(crate) struct Registration<T> {
    id: String,
    values: watch::Sender<HashMap<String, Arc<T>>>,
}

impl<T> Rendezvous<T> {
    pub(crate) fn new(noun: &'static str) -> Self {
        Self { noun, values: watch::Sender::default() }
    }

    pub(crate) fn register(&self, id: &str, value: Arc<T>) -> Result<Registration<T>, Status> {
        let is_new = self.values.send_if_modified(|values| {
            !values.contains_key(id) && values.insert(id.to_owned(), value).is_none()
        });
        if !is_new {
            return Err(Status::failed(format!("{} {id:?} exists already", self.noun)));
        }
        Ok(Registration { id: id.to_owned(), values: self.values.clone() })
    }

    pub(crate) fn get(&self, id: &str) -> Result<Arc<T>, Status> {
        let value = self.values.borrow().get(id).cloned();
        value.ok_or_else(|| Status::new(Code::NotFound, format!("no such {}: {id:?}", self.noun)))
    }

    pub(crate) async fn wait(&self, id: &str) -> Result<Arc<T>, Status> {
        let mut values = self.values.subscribe();
        let arrival = async { drop(values.wait_for(|values| values.contains_key(id)).await) };
        // After a timeout, `get` returns the error.
        let _ = tokio::time::timeout(WAIT, arrival).await;
        self.get(id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.borrow().is_empty()
    }
}

impl<T> Drop for Registration<T> {
    fn drop(&mut self) {
        // Move the value out of the closure, so that it is dropped after the lock is released.
        let mut removed = None;
        self.values.send_if_modified(|values| {
            removed = values.remove(&self.id);
            false
        });
    }
}
