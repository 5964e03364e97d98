//! The workstation's side of Kubernetes. The caller chooses the machines, and passes them as ssh targets and addresses.
//!
//! A [`Request`] finds or downloads the [`Programs`], and [`setup`] hands them to the managers' kubed, together with
//! the secrets in the cluster's [`Directory`]. From then on [`kubeconfig`] points kubectl to the port of [`forward`],
//! which leads to an API server that is ready. [`ports`] opens the Services' ports on the workstation, and [`health`]
//! reports what needs attention.
//!
//! Calls block, unless they are `async`. Errors have the drivers' error type, which carries a hint and diagnostic
//! lines.

mod directory;
pub mod encryption;
pub mod forward;
pub mod health;
pub mod kubeconfig;
mod kubed;
mod offer;
pub mod ports;
mod programs;
mod progress;
pub mod ranges;
pub mod setup;

use std::path::Path;
use std::time::Duration;

pub use directory::{Directory, Record, next_secrets};
pub use kube_core::layout::{API_PORT, IMAGE_FEATURE};
pub use kube_core::rotation::Stage;
pub use kube_core::{Installation, Network, Range, Settings, Version};
pub use kubed::Manager;
use machine_core::driver::{Cancel, DriverError};
pub use programs::{Programs, Request};

type Result<T> = std::result::Result<T, DriverError>;

/// Runs `work` to its end, or until the user interrupts the command.
fn block_on<T>(cancel: &Cancel, work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| DriverError::failed("could not start").source(error))?;
    let cancelled = async {
        while !cancel.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let result = runtime.block_on(async {
        tokio::select! {
            result = work => result,
            () = cancelled => Err(DriverError::cancelled()),
        }
    });
    runtime.shutdown_background();
    result
}

/// Returns a function for `map_err` that builds the error "could not VERB PATH", with its cause.
fn could_not<E>(verb: &str, path: &Path) -> impl Fn(E) -> DriverError + use<E>
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let message = format!("could not {verb} {}", path.display());
    move |error| DriverError::failed(message.clone()).source(error)
}
