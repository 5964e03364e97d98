//! `POST /build?version=2`: the entry point for Docker's client up to 20.10 and for libraries such as dockerode.

use std::io::BufRead;
use std::sync::Arc;
use std::time::Duration;

use engine_build::BuildOptions;
use engine_build::solve::{Directory, Request, Source};
use engine_image::ImageId;
use engine_image::registry::AuthConfigs;
use prost::Message;
use serde_json::Value;
use tokio::sync::{Notify, mpsc};

use crate::BuildKit;
use crate::export::Exports;
use crate::messages::control::Typed;
use crate::progress::{self, Reporter};
use crate::session::SessionClient;
use engine_grpc::Status;

/// How long to wait for a client's session if the request body contains the build context. Such a request can be built
/// without a session.
///
/// dockerode relies on this. Over TLS, its session always fails to connect, because Node refuses HTTP/2 without ALPN.
/// The build still gets its credentials, because dockerode also sends them in a header.
const OPTIONAL_SESSION_WAIT: Duration = Duration::from_secs(3);

/// An archive that contains a build context. It is read on a blocking thread.
pub type Archive = Box<dyn BufRead + Send>;

/// A build that the HTTP API has received.
#[derive(Default)]
#[non_exhaustive]
pub struct HttpBuild {
    /// The build options, whose `remote` is empty, a URL, `client-session` or `upload-request`.
    pub options: BuildOptions,
    /// The context, if `remote` is empty.
    pub body: Option<Archive>,
    /// The ID that other requests use to cancel the build or upload its context. May be empty.
    pub id: String,
    /// The ID of the client's session. May be empty.
    pub session: String,
    /// The outputs as JSON: `[{"Type":…,"Attrs":{…}}]`. If empty, the image is stored.
    pub outputs: String,
    pub auths: AuthConfigs,
}

/// The handle through which other requests reach a running build.
pub(crate) struct Handle {
    canceled: Notify,
    uploads: mpsc::Sender<Result<Directory, Status>>,
}

impl BuildKit {
    /// Builds, sending each encoded `StatusResponse` to `trace`. Dropping the future cancels the build.
    pub async fn build(
        &self,
        build: HttpBuild,
        trace: mpsc::Sender<Vec<u8>>,
    ) -> Result<Option<ImageId>, String> {
        let (uploads, uploaded) = mpsc::channel(1);
        let handle = Arc::new(Handle { canceled: Notify::new(), uploads });
        let id = if build.id.is_empty() { engine_host::random::id() } else { build.id.clone() };
        let _registration =
            self.state.http_builds.register(&id, handle.clone()).map_err(|status| status.message)?;
        let (reporter, mut updates) = progress::channel();
        let work = async {
            let result = tokio::select! {
                result = self.build_and_export(build, uploaded, &reporter) => result,
                () = handle.canceled.notified() => Err(Status::failed("the build was canceled")),
            };
            reporter.end();
            result
        };
        let forward = async move {
            while let Some(update) = updates.next().await
                && trace.send(update.encode_to_vec()).await.is_ok()
            {}
        };
        tokio::join!(work, forward).0.map_err(|status| status.message)
    }

    /// Provides the context of the build whose `remote` is `upload-request`.
    pub async fn upload(&self, id: &str, archive: Archive) -> Result<(), String> {
        let handle = self.state.http_builds.wait(id).await.map_err(|status| status.message)?;
        let context = self.unpack(archive).await;
        handle.uploads.try_send(context).map_err(|_| format!("build {id:?} does not wait for a context"))
    }

    /// Cancels the build with this ID, if it is running.
    pub fn cancel(&self, id: &str) {
        if let Ok(handle) = self.state.http_builds.get(id) {
            handle.canceled.notify_one();
        }
    }

    async fn build_and_export(
        &self,
        build: HttpBuild,
        mut uploaded: mpsc::Receiver<Result<Directory, Status>>,
        reporter: &Reporter,
    ) -> Result<Option<ImageId>, Status> {
        let HttpBuild { mut options, body, session, outputs, auths, .. } = build;
        if options.squash {
            return Err(Status::failed("--squash needs the classic builder: set DOCKER_BUILDKIT=0"));
        }
        let exports = Exports::new(exporters(&outputs, &options.tags)?, &[])?;
        let mut request = Request::default();
        let remote = std::mem::take(&mut options.remote);
        let brings_context = remote.is_empty() && body.is_some();
        if remote == "client-session" {
            // The client serves the Dockerfile's directory, so only the file name is needed.
            options.dockerfile = options.dockerfile.rsplit('/').next().unwrap_or_default().to_owned();
        } else {
            request.dockerfile_directory = None;
            request.context = match (remote.as_str(), body) {
                ("", Some(body)) => Source::Directory(self.unpack(body).await?),
                ("upload-request", _) => {
                    Source::Directory(uploaded.recv().await.ok_or_else(Status::disconnected)??)
                }
                _ => Source::Url(remote),
            };
        }
        request.allow_host_network = options.network_mode == "host";
        request.options = options;
        let connecting = SessionClient::connect(&self.state, &session);
        let client = if brings_context {
            match tokio::time::timeout(OPTIONAL_SESSION_WAIT, connecting).await {
                Ok(connected) => connected?,
                Err(_) => SessionClient::connect(&self.state, "").await?,
            }
        } else {
            connecting.await?
        };
        let client = SessionClient { auths, ..client };
        let solved = self.solve(request, client.clone(), reporter).await?;
        Ok(exports.run(&*self.engine, &solved, &client, reporter).await?.map(|image| image.id))
    }

    async fn unpack(&self, archive: Archive) -> Result<Directory, Status> {
        let store = self.engine.solver().store().clone();
        tokio::task::spawn_blocking(move || Directory::unpack(&store, archive))
            .await?
            .map_err(crate::progress::status_of)
    }
}

fn exporters(outputs: &str, tags: &[String]) -> Result<Vec<Typed>, String> {
    let invalid = |error: serde_json::Error| format!("invalid outputs specified: {error}");
    let outputs: Option<Vec<Value>> =
        if outputs.is_empty() { None } else { serde_json::from_str(outputs).map_err(invalid)? };
    let mut exporters = Vec::new();
    for mut output in outputs.unwrap_or_default() {
        let attributes: Option<_> =
            serde_json::from_value(output.get_mut("Attrs").map(Value::take).unwrap_or_default())
                .map_err(invalid)?;
        let kind = output["Type"].as_str().unwrap_or_default().to_owned();
        exporters.push(Typed { kind, attributes: attributes.unwrap_or_default() });
    }
    if exporters.is_empty() {
        exporters.push(Typed { kind: "moby".into(), ..Typed::default() });
    }
    exporters.retain(|exporter| exporter.kind != "cacheonly");
    for image in exporters.iter_mut().filter(|exporter| matches!(exporter.kind.as_str(), "moby" | "image")) {
        image.attributes.entry("name".into()).or_insert_with(|| tags.join(","));
    }
    Ok(exporters)
}
