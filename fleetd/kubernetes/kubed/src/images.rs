//! Copies images from managers to other nodes, so that a kubelet can pull an image that was built or loaded on a
//! manager.
//!
//! Before each pull by tag, the engine writes the image's name to a socket and waits. This node and the managers may
//! each have an image of that name, and the most recently tagged image is used. A copy keeps the tag time of its
//! original, so it never takes precedence over a newer build.
//!
//! If an image is also in its registry, it is not copied. Pods pull it from the registry, with their own credentials.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use connection_limit::Limit;
use engine_client::{Client, Error, Request as Call};
use futures_util::TryStreamExt as _;
use futures_util::future::join_all;
use http_body_util::{BodyExt as _, StreamBody};
use kube_client::BoxFuture;
use kube_core::layout::DIRECTORY;
use net_transport::accept::{self, OnStop};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use stall_timeout::StallTimeout;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use crate::files;
use crate::peer::{self, Connection, Reply, Request, TIMEOUT};

const SOCKET: &str = "/run/docker/cri-images.sock";
const ENGINE: &str = "/run/docker.sock";
/// The timeout for querying a manager. An unreachable manager delays each pull by this much.
const QUERY_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a copy may go without transferring a byte before it is aborted. This allows for the time in which an engine
/// packs or unpacks the image.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between heartbeats to the engine, which waits for as long as it receives something.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
const LONGEST_NAME: u64 = 1024;
const CONNECTIONS: usize = 32;

/// The image that a machine has under a name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Tagged {
    id: String,
    /// When the image was tagged, in milliseconds since 1970.
    time: i64,
    /// Whether the image was pulled from, or pushed to, the registry in its name.
    is_in_registry: bool,
    #[serde(default)]
    architecture: String,
}

/// Opens the socket, and returns the task that serves it.
pub(crate) fn listen(own: Ipv4Addr) -> Result<BoxFuture<'static, ()>> {
    files::remove(SOCKET)?;
    let listener = UnixListener::bind(SOCKET).with_context(|| format!("could not listen on {SOCKET}"))?;
    Ok(Box::pin(async move {
        let connection = move |mut engine: UnixStream, _| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                let mut name = String::new();
                let pull = async {
                    let mut request = BufReader::new((&mut engine).take(LONGEST_NAME));
                    timeout(TIMEOUT, request.read_line(&mut name)).await??;
                    let stall = StallTimeout::new(STALL_TIMEOUT);
                    supervise(provide(name.trim(), own, &stall), &stall, &mut engine).await
                };
                if let Err(error) = pull.await {
                    tracing::warn!(image = name.trim(), error = %format!("{error:#}"), "image not copied");
                }
            })
        };
        accept::each(Limit::new("images", CONNECTIONS), OnStop::Close, || listener.accept(), connection)
            .await;
    }))
}

/// Runs an image copy for as long as it makes progress. Meanwhile, sends heartbeats to the engine, so that the engine
/// keeps waiting.
async fn supervise(
    copy: impl Future<Output = Result<()>>,
    stall: &StallTimeout,
    engine: &mut dyn net_transport::Wire,
) -> Result<()> {
    let heartbeats = async {
        while engine.write_all(b"\n").await.is_ok() {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    };
    tokio::select! {
        copied = stall.run(copy) => copied.context("the transfer has stalled")?,
        () = heartbeats => bail!("the pull was cancelled"),
    }
}

async fn provide(name: &str, own: Ipv4Addr, stall: &StallTimeout) -> Result<()> {
    let request = Request::Image { name: name.to_owned() };
    let query = |manager: Ipv4Addr| {
        let request = &request;
        async move {
            match timeout(QUERY_TIMEOUT, peer::call(&[manager], request)).await {
                Ok(Ok((Reply::Image(tagged), _))) => Some((manager, tagged?)),
                _ => None,
            }
        }
    };
    let others = files::load_running()?.managers.into_iter().filter(|manager| *manager != own);
    let offers = join_all(others.map(query)).await.into_iter().flatten().collect();
    let here = find(name).await?;
    let Some((manager, newest)) = choose(here.as_ref(), offers) else { return Ok(()) };
    if newest.is_in_registry {
        // An outdated copy would keep the engine from pulling.
        if here.is_some_and(|here| !here.is_in_registry && Path::new(&record(&here.id)).exists()) {
            engine().call(&delete(name).with("force", "1")).await?;
        }
        return Ok(());
    }
    let id = &newest.id;
    ensure!(
        id.strip_prefix("sha256:").is_some_and(|it| it.bytes().all(|c| c.is_ascii_hexdigit())),
        "invalid id"
    );
    remove_unused_copies().await;
    files::write(&record(id), &newest.time.to_string())?;
    if inspect(id).await?.is_none() {
        let request = Request::ImageArchive { name: name.to_owned(), id: id.clone() };
        load(peer::call(&[manager], &request).await?.1, stall).await?;
    }
    let (repository, tag) = name.rsplit_once(':').context("the name has no tag")?;
    engine().call(&Call::post(format!("/images/{id}/tag")).with("repo", repository).with("tag", tag)).await?;
    if let Some(copy) = inspect(id).await?.and_then(|image| describe(name, &image)) {
        files::write(&record(id), &format!("{} {}", newest.time, copy.time))?;
    }
    tracing::info!(image = name, %manager, "image copied");
    Ok(())
}

/// Returns the newest of the images that managers offer, if it differs from this node's image and is newer. An image
/// for another architecture is chosen only as a last resort. The node may be able to emulate that architecture, and if
/// it cannot, the container's error names the cause.
fn choose(here: Option<&Tagged>, offers: Vec<(Ipv4Addr, Tagged)>) -> Option<(Ipv4Addr, Tagged)> {
    let own = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let fits = |it: &Tagged| it.is_in_registry || ["", own].contains(&it.architecture.as_str());
    let rank = |it: &Tagged| (fits(it), it.time);
    let newest = offers.into_iter().max_by_key(|(_, it)| (rank(it), it.is_in_registry));
    newest.filter(|(_, it)| here.is_none_or(|here| here.id != it.id && rank(here) < rank(it)))
}

/// Returns this machine's image with this name.
pub(crate) async fn find(name: &str) -> Result<Option<Tagged>> {
    let Some(mut tagged) = inspect(name).await?.and_then(|image| describe(name, &image)) else {
        return Ok(None);
    };
    let times = files::read(&record(&tagged.id))?.unwrap_or_default();
    if tagged.is_in_registry {
        return Ok(Some(tagged));
    }
    let mut times = times.split(' ').filter_map(|time| time.parse::<i64>().ok());
    // A copied image reports the tag time of its original, unless the user has tagged the copy since.
    if let Some(original) = times.next()
        && times.next().is_none_or(|copied| copied == tagged.time)
    {
        tagged.time = original;
    }
    Ok(Some(tagged))
}

/// Describes an inspected image. Returns `None` unless `name` is one of its tags, since the engine also finds images by
/// id.
fn describe(name: &str, image: &Value) -> Option<Tagged> {
    let short = name.strip_prefix("docker.io/library/").or(name.strip_prefix("docker.io/")).unwrap_or(name);
    let repository = short.rsplit_once(':')?.0;
    let listed = |key: &str| image[key].as_array().into_iter().flatten().filter_map(Value::as_str);
    listed("RepoTags").find(|tag| *tag == short)?;
    let time = OffsetDateTime::parse(image["Metadata"]["LastTagTime"].as_str()?, &Rfc3339).ok()?;
    Some(Tagged {
        id: image["Id"].as_str()?.to_owned(),
        time: time.unix_timestamp() * 1000 + i64::from(time.millisecond()),
        is_in_registry: listed("RepoDigests").any(|digest| digest.split('@').next() == Some(repository)),
        architecture: image["Architecture"].as_str().unwrap_or_default().to_owned(),
    })
}

/// Checks that [`send`] may copy an image to another node. The local image `name` must have the given `id`, and must
/// not be available from the registry.
pub(crate) async fn check_offered(name: &str, id: &str) -> Result<Reply> {
    let tagged = find(name).await?.filter(|it| it.id == id && !it.is_in_registry);
    Ok(Reply::Image(Some(tagged.with_context(|| format!("it has no image {name} of its own with that id"))?)))
}

/// Sends the image's archive. The connection is closed cleanly only if the archive is complete.
pub(crate) async fn send(id: &str, to: &mut Connection) -> Result<()> {
    let mut archive =
        engine().with_timeout(STALL_TIMEOUT).stream(&Call::get(format!("/images/{id}/get"))).await?;
    while let Some(frame) = timeout(STALL_TIMEOUT, archive.frame()).await? {
        timeout(STALL_TIMEOUT, to.write_all(&frame?.into_data().unwrap_or_default())).await??;
    }
    Ok(timeout(STALL_TIMEOUT, to.shutdown()).await??)
}

async fn load(archive: Connection, stall: &StallTimeout) -> Result<()> {
    let chunks = tokio_util::io::ReaderStream::with_capacity(stall.watch(archive), 1 << 16)
        .map_ok(hyper::body::Frame::data);
    engine().load_images(StreamBody::new(chunks).boxed_unsync()).await.context("the engine did not load it")
}

/// Removes unused copied images, since kubelet collects only images that it pulled from a registry. The engine keeps
/// any image that a container uses.
async fn remove_unused_copies() {
    for entry in std::fs::read_dir(record("")).into_iter().flatten().flatten().collect::<Vec<_>>() {
        let id = entry.file_name().to_string_lossy().into_owned();
        let is_gone = match inspect(&id).await {
            Ok(Some(image)) => {
                image["RepoTags"].get(0).is_none() && engine().call(&delete(&id)).await.is_ok()
            }
            found => found.is_ok(),
        };
        if is_gone {
            // A failure is retried the next time that an image is copied.
            let _ = files::remove(&record(&id));
        }
    }
}

async fn inspect(name: &str) -> Result<Option<Value>> {
    match engine().json(&Call::get(format!("/images/{name}/json"))).await {
        Err(Error::Status(status, _)) if status == hyper::StatusCode::NOT_FOUND => Ok(None),
        image => Ok(Some(image?)),
    }
}

fn delete(name: &str) -> Call {
    Call::new(hyper::Method::DELETE, format!("/images/{name}"))
}

/// Returns the path of the file that marks an image as a copy. The file holds the tag time of the original, followed by
/// the tag time of the copy.
fn record(id: &str) -> String {
    format!("{DIRECTORY}/images/{id}")
}

fn engine() -> Client {
    Client::local(Path::new(ENGINE), TIMEOUT)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_lasts_until_it_stalls_and_the_engine_hears_of_it() {
        let (mut ours, mut engine) = tokio::io::duplex(64);
        let began = tokio::time::Instant::now();
        let copy = async move {
            let stall = StallTimeout::new(STALL_TIMEOUT);
            let slow_then_stuck = async {
                for _ in 0..10 {
                    tokio::time::sleep(STALL_TIMEOUT / 2).await;
                    stall.note_progress();
                }
                std::future::pending().await
            };
            supervise(slow_then_stuck, &stall, &mut ours).await
        };
        let wait = async { while timeout(TIMEOUT, engine.read_u8()).await.expect("a heartbeat").is_ok() {} };
        let (copied, ()) = tokio::join!(copy, wait);
        assert_eq!(copied.unwrap_err().to_string(), "the transfer has stalled");
        assert_eq!(began.elapsed().as_secs(), 6 * STALL_TIMEOUT.as_secs());
    }

    #[test]
    fn only_a_newer_image_replaces_this_nodes() {
        let tagged = |id: &str, time| Tagged {
            id: id.into(),
            time,
            is_in_registry: false,
            architecture: String::new(),
        };
        let offers =
            || vec![(Ipv4Addr::LOCALHOST, tagged("new", 5)), (Ipv4Addr::LOCALHOST, tagged("old", 1))];
        let chosen = |here: Option<Tagged>| choose(here.as_ref(), offers()).map(|(_, it)| it.id);
        assert_eq!(chosen(None).as_deref(), Some("new"));
        assert_eq!(chosen(Some(tagged("old", 1))).as_deref(), Some("new"));
        assert_eq!((chosen(Some(tagged("new", 2))), chosen(Some(tagged("own", 6)))), (None, None));
        let foreign = Tagged { architecture: "s390x".into(), ..tagged("foreign", 9) };
        assert_eq!(chosen(Some(foreign.clone())).as_deref(), Some("new"));
        assert_eq!(choose(Some(&tagged("own", 1)), vec![(Ipv4Addr::LOCALHOST, foreign)]), None);
    }

    #[test]
    fn an_image_is_in_a_registry_only_under_the_name_that_it_was_pulled_by() {
        let image = json!({
            "Id": "sha256:ab", "RepoTags": ["app:latest", "host:5000/base:1"], "RepoDigests": ["host:5000/base@sha256:cd"],
            "Metadata": {"LastTagTime": "1970-01-01T00:00:02.5Z"},
        });
        let expected =
            Tagged { id: "sha256:ab".into(), time: 2500, is_in_registry: false, architecture: String::new() };
        assert_eq!(describe("docker.io/library/app:latest", &image), Some(expected));
        assert!(describe("host:5000/base:1", &image).unwrap().is_in_registry);
        assert_eq!(describe("sha256:ab", &image), None);
    }
}
