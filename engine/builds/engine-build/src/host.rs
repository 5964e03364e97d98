//! The interface that the classic builder needs from the engine.

use std::sync::Arc;

use engine_image::{Reference, RunConfig, Sink, Writable};

pub type BoxFuture<'a, T> = futures_util::future::BoxFuture<'a, T>;

/// The stream that a build step printed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepStream {
    Stdout,
    Stderr,
}

/// Receives what a step prints, in order, from any thread. Each call becomes one message.
pub type StepOutput = Arc<dyn Fn(StepStream, &[u8]) + Send + Sync>;

/// A `RUN` step: one command in a container, on a writable layer that the builder owns.
pub struct RunStep {
    /// The container ID, 64 hex digits. The builder has already printed its short form.
    pub id: String,
    /// The layer on which the step runs. The builder owns the layer. The host mounts it, and must unmount it before
    /// `run` returns.
    pub layer: Arc<Writable>,
    /// The environment, user, working directory and labels. `entrypoint` is empty, and `cmd` is the whole command.
    pub config: RunConfig,
    /// The client's options, which provide `networkmode`, `memory`, `shmsize`, `ulimits` and other limits.
    pub limits: Arc<super::BuildOptions>,
}

/// A step's container that remains visible in `docker ps -a`, because the step failed or the client keeps all
/// containers.
pub struct KeptStep {
    pub id: String,
    pub config: RunConfig,
    pub limits: Arc<super::BuildOptions>,
    /// The command's exit code. `None` for a step that ran no command.
    pub exit_code: Option<i64>,
}

/// The engine as the builder sees it. Errors are messages for the user.
pub trait Host: Send + Sync {
    /// Runs a step to completion. Returns its exit code, or the reason why it could not run (`OCI runtime create
    /// failed: …`). Dropping the future must kill the step and unmount its layer before anything else uses the layer.
    fn run(&self, step: RunStep, output: StepOutput) -> BoxFuture<'_, Result<i64, String>>;

    /// Takes over a step's container. The store already has the container's writable layer, under the container's ID.
    fn keep(&self, step: KeptStep) -> Result<(), String>;

    /// Pulls an image, reporting to `sink` as `POST /images/create` does.
    fn pull<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a str,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Pulls a base image like [`Host::pull`], but may leave it untagged. Returns the image's ID, or `None` if the
    /// caller should look the image up by name.
    fn pull_base<'a>(
        &'a self,
        reference: &'a Reference,
        platform: &'a str,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<Option<engine_image::ImageId>, String>> {
        Box::pin(async move { self.pull(reference, platform, sink).await.map(|()| None) })
    }

    /// Downloads a file to `into` and reports progress to `sink`. Never sends credentials.
    fn download<'a>(
        &'a self,
        url: &'a str,
        into: std::fs::File,
        sink: Arc<dyn Sink>,
    ) -> BoxFuture<'a, Result<crate::Fetched, String>>;

    /// Returns the solver for steps with mounts, here-documents or BuildKit's flags. Without a solver, such steps fail.
    fn solver(&self) -> Option<crate::solve::Solver> {
        None
    }

    /// Reports to the event stream that an image was created, tagged or untagged.
    fn image_event(&self, action: &str, image: &engine_image::ImageId, name: &str) {
        let _ = (action, image, name);
    }

    /// Reports to the event stream that a step's container was created or removed.
    fn container_event(&self, action: &str, id: &str, config: &RunConfig) {
        let _ = (action, id, config);
    }
}
