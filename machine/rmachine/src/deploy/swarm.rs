//! The Docker API of a cluster's swarm, for a command that must outlast the restart of a manager.
//!
//! A query is repeated, at another manager if necessary. A change is sent once, because it may have taken effect even
//! if its answer was lost.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use compose_core::NAMESPACE_LABEL;
use engine_client::{Error, Request};
use http::{Method, StatusCode};
use machine_cluster::kv::eventually;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::Value;

use crate::manager::Manager;

/// How long a swarm may be without a manager that answers, as during an election.
const OUTAGE: Duration = Duration::from_secs(60);

pub(crate) struct Swarm<'a> {
    pub(crate) context: &'a Context,
    pub(crate) cluster: &'a MachineName,
    manager: RefCell<Rc<Manager>>,
}

impl<'a> Swarm<'a> {
    pub(crate) fn new(context: &'a Context, cluster: &'a MachineName, manager: Manager) -> Self {
        Self { context, cluster, manager: RefCell::new(Rc::new(manager)) }
    }

    pub(crate) fn connect(context: &'a Context, cluster: &'a MachineName) -> Result<Self, Failure> {
        let manager = Manager::of(context, cluster, &[]).map_err(|failure| {
            if failure.hint.is_empty() {
                failure.hint(format!("see `rmachine status --cluster {cluster}`"))
            } else {
                failure
            }
        })?;
        Ok(Self::new(context, cluster, manager))
    }

    /// Returns the manager that has answered last.
    pub(crate) fn manager(&self) -> Rc<Manager> {
        Rc::clone(&self.manager.borrow())
    }

    /// Returns the answer to a query, or `None` if the object does not exist.
    pub(crate) fn find(&self, request: &Request) -> Result<Option<Value>, Failure> {
        let mut has_failed = false;
        let answer = eventually(self.context, OUTAGE, || {
            if has_failed {
                self.manager.replace(Rc::new(Manager::of(self.context, self.cluster, &[])?));
            }
            has_failed = true;
            match self.manager().try_send(request)? {
                Ok(body) => Ok(Ok(Some(body))),
                Err(Error::Status(StatusCode::NOT_FOUND, _)) => Ok(Ok(None)),
                Err(error @ Error::Status(status, _)) if status.is_client_error() => Ok(Err(error)),
                Err(error) => Err(self.manager().failure(&error)),
            }
        })?;
        let body = answer.map_err(|error| self.manager().failure(&error))?;
        body.map(|body| serde_json::from_slice(&body).map_err(|error| self.manager().failure(&error)))
            .transpose()
    }

    pub(crate) fn list(&self, request: &Request) -> Result<Vec<Value>, Failure> {
        match self.find(request)? {
            Some(Value::Array(objects)) => Ok(objects),
            _ => Err(Failure::new(format!(
                "the swarm of cluster `{}` has no list {}",
                self.cluster, request.path
            ))),
        }
    }

    /// Returns all services, each with its `ServiceStatus`.
    pub(crate) fn services(&self) -> Result<Vec<Value>, Failure> {
        self.list(&Request::get("/services").with("status", "true"))
    }

    /// Returns the tasks of a stack that have their service's present spec.
    pub(crate) fn current_tasks(&self, stack: &str) -> Result<Vec<Value>, Failure> {
        let label = format!("{NAMESPACE_LABEL}={stack}");
        self.list(&Request::get("/tasks").with_filters(&[("label", &[&label]), ("_up-to-date", &["true"])]))
    }

    /// Sends a change, and returns the answer. `what` completes "could not …".
    pub(crate) fn change(&self, what: &str, request: &Request) -> Result<Value, Failure> {
        match self.manager().try_send(request)? {
            // Some changes have an empty answer.
            Ok(body) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
            Err(Error::Status(StatusCode::NOT_FOUND, _)) if request.method == Method::DELETE => {
                Ok(Value::Null)
            }
            Err(error) => Err(Failure::because(format!("could not {what}"), &error)),
        }
    }

    /// Removes a `service`, `network`, `config` or `secret`. It is no error if the object is gone already.
    pub(crate) fn remove(&self, kind: &str, name: &str, id: &str) -> Result<(), Failure> {
        say!("Removing {kind} {name}");
        let request = Request::new(Method::DELETE, format!("/{kind}s/{id}"));
        self.change(&format!("remove {kind} {name}"), &request).map(drop)
    }
}

/// Returns the request that creates a `service`, `network`, `config` or `secret`.
pub(super) fn creation(kind: &str, spec: &Value) -> Request {
    let mut request = Request::post(format!("/{kind}s/create"));
    request.set_json(spec.to_string());
    request
}

/// Returns the request that gives an object a new spec, unless the object has changed since it was read.
pub(crate) fn update(kind: &str, object: &Value, spec: &Value) -> Request {
    let mut request = Request::post(format!("/{kind}s/{}/update", id_of(object)));
    request.set("version", &object["Version"]["Index"].to_string());
    request.set_json(spec.to_string());
    request
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn id_of(object: &Value) -> &str {
    text(object.get("ID").unwrap_or(&object["Id"]))
}

pub(crate) fn name_of(object: &Value) -> &str {
    text(object.get("Name").unwrap_or(&object["Spec"]["Name"]))
}

pub(crate) fn stack_of(object: &Value) -> Option<&str> {
    object["Spec"]["Labels"][NAMESPACE_LABEL].as_str()
}
