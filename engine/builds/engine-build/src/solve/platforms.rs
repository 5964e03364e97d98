//! Runs a multi-platform build as one concurrent job per platform. The cache ensures that shared steps run only once.

use std::sync::Arc;

use engine_image::Platform;
use futures_util::future::try_join_all;

use super::{Client, Progress, ProgressSink, Request, Runner, SolveError, Solved, Solver, job};

const MAX_PLATFORMS: usize = 32;

pub(super) async fn solve(
    solver: &Solver,
    request: &Request,
    client: &Arc<dyn Client>,
    progress: &ProgressSink,
) -> Result<Solved, SolveError> {
    // Create all runners before any step runs. With `--no-cache`, a runner reuses only results newer than itself, so
    // this order lets the platforms share steps.
    let mut jobs = Vec::new();
    let repositories = Arc::default();
    for platform in in_order(&request.platforms, &Platform::best_here())? {
        let request = for_platform(request, &platform);
        let mut runner = Runner::new(solver.clone(), client.clone(), Arc::new(request.options.clone()));
        runner.repositories = Arc::clone(&repositories);
        let progress = labelled(progress.clone(), platform);
        jobs.push(async move { job::solve(&runner, &request, progress).await });
    }
    let mut others = try_join_all(jobs).await?;
    let mut first = others.remove(0);
    first.others = others;
    Ok(first)
}

/// Removes duplicate platforms, and starts the list with the best match for the engine's own platform, `here`. The
/// order matters because an image name resolves to the image of the first platform.
fn in_order(texts: &[String], here: &Platform) -> Result<Vec<String>, String> {
    if texts.len() > MAX_PLATFORMS {
        return Err(format!("a build has at most {MAX_PLATFORMS} platforms"));
    }
    let mut platforms: Vec<Platform> = Vec::new();
    for text in texts {
        let platform =
            Platform::parse(text).map_err(|error| format!("failed to parse platform {text}: {error}"))?;
        if !platforms.iter().any(|known| known.rank(&platform) == Some(0)) {
            platforms.push(platform);
        }
    }
    platforms.sort_by_key(|platform| here.rank(platform).unwrap_or(usize::MAX));
    Ok(platforms.iter().map(Platform::to_string).collect())
}

fn for_platform(request: &Request, platform: &str) -> Request {
    let mut one = request.clone();
    platform.clone_into(&mut one.options.platform);
    one.named_contexts.retain(|name, _| !name.contains("::"));
    for (name, source) in &request.named_contexts {
        if let Some((name, _)) = name.split_once("::").filter(|(_, meant_for)| *meant_for == platform) {
            one.named_contexts.insert(name.to_owned(), source.clone());
        }
    }
    one
}

/// Turns `[build 1/3] …` into `[linux/arm64 build 1/3] …`.
fn labelled(progress: ProgressSink, platform: String) -> ProgressSink {
    Arc::new(move |mut message| {
        if let Progress::Vertex(vertex) = &mut message
            && let Some(rest) = vertex.name.strip_prefix('[')
        {
            vertex.name = format!("[{platform} {rest}");
        }
        progress(message);
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_own_platform_is_first_and_none_is_built_twice() {
        let order = |list: &str, here: &str| {
            let texts: Vec<String> = list.split(',').map(String::from).collect();
            in_order(&texts, &Platform::parse(here).unwrap()).map(|order| order.join(","))
        };
        let list = "linux/arm/v7,linux/arm64,linux/amd64,linux/arm64/v8";
        assert_eq!(order(list, "linux/amd64/v3").unwrap(), "linux/amd64,linux/arm/v7,linux/arm64");
        assert_eq!(order(list, "linux/arm64").unwrap(), "linux/arm64,linux/arm/v7,linux/amd64");
        assert!(order("linux/amd64,nonsense", "linux/amd64").unwrap_err().contains("nonsense"));
    }
}
