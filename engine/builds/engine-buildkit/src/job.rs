//! Handles one `Control/Solve` call. The job runs the build, or waits while the client builds through the gateway, and
//! then exports the result.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use engine_build::solve::{Client, Solved, Source};
use tokio::sync::{mpsc, watch};

use crate::export::Exports;
use crate::frontend::{Invocation, NO_LLB};
use crate::messages::control::{SolveRequest, SolveResponse, Typed};
use crate::messages::gateway::ReturnRequest;
use crate::progress::{self, Reporter, Updates};
use crate::rendezvous::{self, Registration};
use crate::session::{SessionClient, UPLOAD_PREFIX};
use crate::{BuildKit, State};
use engine_grpc::Status;

const NO_POLICIES: &str = "build policies are not supported by this engine: pass --policy disabled=true, or \
    run `rmachine use MACHINE`, then `docker buildx create --use`";

/// Holds a job's progress updates until a `Control/Status` call takes them.
pub(crate) type Feed = Mutex<Option<Updates>>;

/// The state that gateway calls share with their `Control/Solve` call.
pub(crate) struct Job {
    session: String,
    /// The reason why the job was rejected. The error is reported when the client calls the gateway. If `Control/Solve`
    /// failed immediately instead, the client would still wait 15 s for the gateway.
    refusal: Option<String>,
    allow_host_network: bool,
    /// Whether the client offered to check a policy. Clients offer this even if they have no policy.
    may_have_policy: bool,
    cache_imports: Vec<Typed>,
    reporter: Reporter,
    pub(crate) returned: mpsc::Sender<ReturnRequest>,
    /// The job's results, which other jobs may build on while this job runs.
    pub(crate) results: Mutex<Vec<Registration<Solved>>>,
    /// A channel that closes when `Control/Solve` ends.
    running: watch::Receiver<()>,
}

pub(crate) async fn solve(buildkit: &BuildKit, request: SolveRequest) -> Result<SolveResponse, Status> {
    let state = &buildkit.state;
    let (reporter, updates) = progress::channel();
    let feed = Arc::new(Mutex::new(Some(updates)));
    let registration = Some(state.feeds.register(&request.id, feed.clone())?);
    let _ending = Ending {
        state: state.clone(),
        reporter: reporter.clone(),
        feed,
        registration,
        is_probe: request.internal,
    };

    let (returned, mut returns) = mpsc::channel(1);
    let (_running, running) = watch::channel(());
    let cache = request.cache.clone().unwrap_or_default();
    if !request.definition.is_empty() {
        return Err(Status::failed(NO_LLB));
    }
    let exports = check_supported(&request).and_then(|()| Exports::new(exporters(&request), &cache.exports));
    let job = Arc::new(Job {
        session: request.session.clone(),
        refusal: exports.as_ref().err().cloned(),
        allow_host_network: request.entitlements.iter().any(|name| name == "network.host"),
        may_have_policy: !request.source_policy_session.is_empty(),
        cache_imports: cache.imports,
        reporter,
        returned,
        results: Mutex::default(),
        running,
    });
    let _registration = state.jobs.register(&request.id, job.clone())?;

    let solved = if request.frontend.is_empty() {
        let returned = returns.recv().await.unwrap_or_default();
        if let Some(error) = returned.error.filter(|error| error.code != 0) {
            return Err(error);
        }
        match returned.result.and_then(|result| result.reference).filter(|result| !result.id.is_empty()) {
            Some(reference) => state.results.get(&reference.id)?,
            None => return Ok(SolveResponse::default()),
        }
    } else {
        let invocation = Invocation {
            frontend: request.frontend,
            options: request.frontend_options,
            ..Invocation::default()
        };
        job.build(buildkit, invocation).await?
    };
    let exports = exports?;
    let client = SessionClient::connect(state, &job.session).await?;
    let stored = exports.run(&*buildkit.engine, &solved, &client, &job.reporter).await?;
    Ok(SolveResponse { exporter_response: stored.map(|image| image.response()).unwrap_or_default() })
}

impl Job {
    /// Runs the frontend, unless the job ends first.
    pub(crate) async fn build(
        &self,
        buildkit: &BuildKit,
        invocation: Invocation,
    ) -> Result<Arc<Solved>, Status> {
        let mut running = self.running.clone();
        tokio::select! {
            solved = self.run_frontend(buildkit, invocation) => solved,
            _ = running.changed() => Err(Status::failed("the build was canceled")),
        }
    }

    async fn run_frontend(
        &self,
        buildkit: &BuildKit,
        mut invocation: Invocation,
    ) -> Result<Arc<Solved>, Status> {
        if let Some(refusal) = &self.refusal {
            return Err(Status::failed(refusal.clone()));
        }
        invocation.cache_imports.extend(self.cache_imports.iter().cloned());
        let mut request = invocation.request()?;
        request.allow_host_network = self.allow_host_network;
        if request.options.network_mode == "host" && !self.allow_host_network {
            return Err(Status::failed("network.host is not allowed: pass --allow network.host"));
        }
        let mut client = SessionClient::connect(&buildkit.state, &self.session).await?;
        client.shared_sessions = invocation.shared_sessions();
        client.directory_keys = invocation.directory_keys();
        if let (true, Some(directory)) = (self.may_have_policy, &request.dockerfile_directory) {
            let policy = [format!("{}.rego", request.options.dockerfile)];
            if client.read_files(directory, &policy).await?.iter().any(Option::is_some) {
                return Err(Status::failed(NO_POLICIES));
            }
        }
        for kind in invocation.unsupported_cache_imports().collect::<BTreeSet<_>>() {
            let step = self.reporter.step(&format!("importing cache of type {kind}"));
            step.warn(format!("--cache-from type={kind} is not supported, and the build goes without it"));
            step.finish(Ok(()))?;
        }
        for source in std::iter::once(&mut request.context).chain(request.named_contexts.values_mut()) {
            let Source::Url(url) = source else { continue };
            let Some(id) = url.strip_prefix(UPLOAD_PREFIX) else { continue };
            let step = self.reporter.step("[internal] load remote build context");
            let store = buildkit.engine.solver().store().clone();
            *source = Source::Directory(step.finish(client.pull_upload(store, id).await)?);
        }
        buildkit.solve(request, client, &self.reporter).await
    }
}

fn check_supported(request: &SolveRequest) -> Result<(), String> {
    if !request.source_policy.is_empty() {
        return Err(NO_POLICIES.into());
    }
    match request.entitlements.iter().find(|name| *name != "network.host") {
        Some(name) => Err(format!("the entitlement {name} is not supported by this engine")),
        None => Ok(()),
    }
}

fn exporters(request: &SolveRequest) -> Vec<Typed> {
    if request.exporters.is_empty() && !request.exporter.is_empty() {
        return vec![Typed {
            kind: request.exporter.clone(),
            attributes: request.exporter_attributes.clone(),
        }];
    }
    request.exporters.clone()
}

/// A guard that closes a job's progress stream, however the job ends.
struct Ending {
    state: Arc<State>,
    reporter: Reporter,
    feed: Arc<Feed>,
    registration: Option<Registration<Feed>>,
    is_probe: bool,
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.reporter.end();
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        if self.feed.lock().is_ok_and(|feed| feed.is_some()) {
            // Stay registered for a while, because a short job can finish before its `Control/Status` call arrives.
            let registration = self.registration.take();
            runtime.spawn(async move {
                tokio::time::sleep(rendezvous::WAIT).await;
                drop(registration);
            });
        }
        if !self.is_probe && self.state.jobs.is_empty() {
            runtime.spawn_blocking(heap_trim::trim);
        }
    }
}
