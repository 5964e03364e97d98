//! Wraps the policy compiler's object types so that the Kubernetes client can cache them.

use kube_client::objects::{Metadata, Object};
use kube_policy::{Namespace, Pod, Policy};
use serde_json::Value;

/// An object with its key.
#[derive(Clone, PartialEq)]
pub(super) struct Watched<T> {
    /// The object's metadata, reduced to its namespace and name.
    metadata: Metadata,
    pub(super) object: T,
}

macro_rules! kinds {
    ($($kind:ident at $path:literal,)*) => {$(
        impl Object for Watched<$kind> {
            const PATH: &'static str = $path;

            fn metadata(&self) -> &Metadata {
                &self.metadata
            }

            fn decode(value: Value) -> serde_json::Result<Self> {
                Ok(Self { metadata: key_of(&value), object: serde_json::from_value(value)? })
            }
        }
    )*};
}

kinds! {
    Policy at "/apis/networking.k8s.io/v1/networkpolicies",
    Pod at "/api/v1/pods",
    Namespace at "/api/v1/namespaces",
}

fn key_of(object: &Value) -> Metadata {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default().to_owned();
    let mut metadata = Metadata::default();
    metadata.namespace = text("namespace");
    metadata.name = text("name");
    metadata
}
