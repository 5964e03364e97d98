//! The API handlers for ping, version, info and plugins.

use engine_api::{API_VERSION, MIN_API_VERSION};
use engine_daemon::Daemon;
use http::{Method, StatusCode};
use serde_json::json;

use super::call::{ApiError, ApiResult, Call};
use super::info::merge;
use crate::version;

pub(super) async fn ping(daemon: &Daemon, call: &mut Call<'_>) -> ApiResult {
    let by_client = || expects_buildkit(call.ex.head.header("user-agent").unwrap_or_default());
    let buildkit = daemon.live().buildkit.unwrap_or_else(by_client);
    call.ex.set_header("builder-version", if buildkit { "2" } else { "1" });
    call.ex.set_header("swarm", &daemon.swarm_state().await);
    call.ex.set_header("cache-control", "no-cache, no-store, must-revalidate");
    call.ex.set_header("pragma", "no-cache");
    let body: &[u8] = if call.ex.head.method == Method::HEAD { b"" } else { b"OK" };
    Ok(call.ex.reply(StatusCode::OK, "text/plain; charset=utf-8", body).await?)
}

/// Returns whether to advertise BuildKit to this client. Returns false for Docker clients before version 23: they would
/// switch to the advertised builder, which would break scripts that parse the classic builder's output.
fn expects_buildkit(user_agent: &str) -> bool {
    let major = user_agent
        .strip_prefix("Docker-Client/")
        .and_then(|rest| rest.split('.').next()?.parse::<u32>().ok());
    major.is_none_or(|major| major >= 23)
}

pub(super) async fn version(daemon: &Daemon, call: &mut Call<'_>) -> ApiResult {
    let built = version::build_time();
    let kernel = engine_host::host::kernel_version();
    let mut body = json!({
        "Platform": { "Name": "rmachine engine" },
        "Components": [{
            "Name": "Engine",
            "Version": version::ENGINE,
            "Details": {
                "ApiVersion": API_VERSION.to_string(),
                "Arch": version::ARCH,
                "BuildTime": built,
                "Experimental": if daemon.config().experimental { "true" } else { "false" },
                "GitCommit": version::commit(),
                "GoVersion": "none",
                "KernelVersion": kernel,
                "MinAPIVersion": MIN_API_VERSION.to_string(),
                "Os": "linux",
            },
        }],
        "Version": version::ENGINE,
        "ApiVersion": API_VERSION.to_string(),
        "MinAPIVersion": MIN_API_VERSION.to_string(),
        "GitCommit": version::commit(),
        "GoVersion": "none",
        "Os": "linux",
        "Arch": version::ARCH,
        "KernelVersion": kernel,
        "BuildTime": built,
    });
    if daemon.config().experimental {
        body["Experimental"] = true.into();
    }
    call.ok_json(&body).await
}

pub(super) async fn info(daemon: &Daemon, call: &mut Call<'_>) -> ApiResult {
    let mut body = super::info::info(daemon, call.version);
    if let Some(swarm) = daemon.swarm_info().await {
        // Clients print only the top-level warnings, so add the swarm's warnings there.
        if let (Some(all), Some(more)) = (body["Warnings"].as_array_mut(), swarm["Warnings"].as_array()) {
            all.extend(more.iter().cloned());
        }
        merge(&mut body["Swarm"], swarm);
    }
    if !call.at_least(42) {
        // Clients of API versions before 1.42 read these fields.
        let old = json!({ "KernelMemory": false, "KernelMemoryTCP": false, "ClusterStore": "", "ClusterAdvertise": "" });
        merge(&mut body, old);
    }
    call.ok_json(&body).await
}

/// Answers a CORS preflight. The CORS headers are already set on every reply.
pub(super) async fn options(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    call.empty(StatusCode::OK).await
}

pub(super) async fn plugins(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    call.ok_json(&[(); 0]).await
}

pub(super) async fn plugin(_: &Daemon, _: &mut Call<'_>, path: &str) -> ApiResult {
    let name = path.split('/').next().unwrap_or(path);
    Err(ApiError::missing(format!("plugin \"{name}\" not found")))
}
