//! Implements `moby.buildkit.v1.frontend.LLBBridge`, through which buildx runs the Dockerfile frontend inside a job.
//!
//! A result is returned with an LLB definition whose only source is `result://ID`. Clients do not interpret the
//! definition. They pass it back when one `buildx bake` target is a context of another target.

use std::sync::Arc;

use engine_build::solve::Source;
use engine_image::Digest;
use prost::Message;

use crate::BuildKit;
use crate::frontend::{Invocation, NO_LLB};
use crate::job::Job;
use crate::messages::gateway::{
    self, Capability, Definition, Input, Operation, Outcome, PingResponse, Reference, SolveRequest,
    SolveResponse, StatFileRequest,
};
use engine_grpc::{Call, Code, Status};

const RESULT_SCHEME: &str = "result://";
/// The ID of the result of [`solve_llb`].
const DOWNLOAD: &str = "download";
const FRONTEND_CAPABILITIES: [&str; 11] = [
    "solve.base",
    "return",
    "returnmap",
    "proto.refarray",
    "reference.output",
    "importcaches",
    "frontend.inputs",
    "gateway.evaluate",
    "gateway.solve.evaluate",
    "readfile",
    "statfile",
];
const LLB_CAPABILITIES: [&str; 19] = [
    "exporter.multiple",
    "gc.freespacefilter",
    // The following capabilities make buildx send its LLB for a URL. The engine can then answer, or return an error
    // that says what to do.
    "constraints",
    "platform",
    "meta.description",
    "meta.ignorecache",
    "file.base",
    "source.http",
    "source.git",
    "source.git.checksum",
    "source.git.fetchbycommit",
    "source.git.fullurl",
    "source.git.httpauth",
    "source.git.keepgitdir",
    "source.git.knownsshhosts",
    "source.git.mountsshsock",
    "source.git.mtime",
    "source.git.skipsubmodules",
    "source.git.subdir",
];

pub(crate) async fn handle(buildkit: &BuildKit, method: &str, call: &mut Call) -> Result<(), Status> {
    let id = call.metadata.get("buildkit-controlapi-buildid").and_then(|id| id.to_str().ok());
    let job = buildkit.state.jobs.wait(id.ok_or_else(|| Status::failed("the call names no build"))?).await?;
    match method {
        "Ping" => {
            let enabled = |id: &str| Capability { id: id.to_owned(), enabled: true };
            let response = PingResponse {
                frontend_capabilities: FRONTEND_CAPABILITIES.map(enabled).into(),
                llb_capabilities: LLB_CAPABILITIES.map(enabled).into(),
                workers: vec![crate::control::worker(buildkit)],
            };
            call.sender.send(&response).await
        }
        "Solve" => call.sender.send(&solve(buildkit, &job, call.receiver.expect().await?).await?).await,
        // Results are complete when `Solve` returns them.
        "Evaluate" => call.sender.send(&()).await,
        "StatFile" => match call.receiver.expect::<StatFileRequest>().await? {
            StatFileRequest { reference, path } if reference == DOWNLOAD && path.ends_with(".rego") => {
                Err(Status::new(Code::NotFound, format!("lstat {path}: no such file or directory")))
            }
            _ => Err(Status::failed(NO_LLB)),
        },
        "Return" => {
            let returned = job.returned.try_send(call.receiver.expect().await?);
            returned.map_err(|_| Status::failed("the build has returned already"))?;
            call.sender.send(&()).await
        }
        _ => Err(Status::new(Code::Unimplemented, format!("{method}: {NO_LLB}"))),
    }
}

async fn solve(buildkit: &BuildKit, job: &Job, request: SolveRequest) -> Result<SolveResponse, Status> {
    if let (Some(definition), "") = (&request.definition, request.frontend.as_str()) {
        return solve_llb(definition);
    }
    let mut invocation = Invocation {
        frontend: request.frontend,
        options: request.options,
        cache_imports: request.cache_imports,
        ..Invocation::default()
    };
    for (name, definition) in request.inputs {
        if definition.operations.is_empty() {
            return Err(Status::failed(format!("{name}: invalid nil input definition to definition op")));
        }
        let id = result_id(&definition).ok_or_else(|| Status::failed(NO_LLB))?;
        invocation.inputs.insert(name, Source::Solved(buildkit.state.results.get(&id)?));
    }
    let solved = job.build(buildkit, invocation).await?;
    let id = engine_host::random::id();
    let metadata = [("containerimage.config".to_owned(), solved.config().to_vec())].into();
    let registration = buildkit.state.results.register(&id, Arc::clone(&solved))?;
    job.results.lock().expect("no code panics holding it").push(registration);
    let reference = Some(Reference { definition: Some(definition(&id)), id });
    Ok(SolveResponse { result: Some(Outcome { reference, metadata }) })
}

fn definition(id: &str) -> Definition {
    let source =
        Some(gateway::Source { identifier: format!("{RESULT_SCHEME}{id}"), ..gateway::Source::default() });
    let first = Operation { inputs: Vec::new(), source }.encode_to_vec();
    let digest = Digest::of(&first).to_string();
    let last = Operation { inputs: vec![Input { digest: digest.clone() }], source: None }.encode_to_vec();
    // Clients treat a definition without metadata as absent.
    Definition { operations: vec![first, last], metadata: [(digest, Vec::new())].into() }
}

fn result_id(definition: &Definition) -> Option<String> {
    if definition.operations.len() != 2 {
        return None;
    }
    lone_source(definition)?.identifier.strip_prefix(RESULT_SCHEME).map(str::to_owned)
}

/// Answers buildx's LLB request to download a remote context. buildx sends this request to look for a policy file in
/// the context.
///
/// buildx fails the build unless this request succeeds. The engine does not enforce policies, so it reports success
/// without downloading anything. When buildx then calls `StatFile`, it finds no file.
fn solve_llb(definition: &Definition) -> Result<SolveResponse, Status> {
    let source = lone_source(definition).unwrap_or_default();
    let is_archive = source.attributes.get("http.filename").is_some_and(|name| name == "context");
    if !is_archive && !source.identifier.starts_with("git://") {
        return Err(Status::failed(NO_LLB));
    }
    let reference = Some(Reference { id: DOWNLOAD.into(), definition: Some(definition.clone()) });
    Ok(SolveResponse { result: Some(Outcome { reference, ..Outcome::default() }) })
}

/// Returns the source of a simple LLB definition. The definition must consist only of one source, an optional unpacking
/// step and the terminal operation.
fn lone_source(definition: &Definition) -> Option<gateway::Source> {
    let ([first, _] | [first, _, _]) = &definition.operations[..] else { return None };
    Operation::decode(&first[..]).ok()?.source
}
