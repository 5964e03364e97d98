//! Creates a copy, and for a conversion fills it from the local volume.
//!
//! All of that happens in a draft, which becomes the copy only when it is complete. The filesystem is written through
//! DRBD, so that the other copy needs only the blocks that are in use.

use std::io;
use std::path::{Path, PathBuf};

use drbd_device::{Error, Resource, backing, failed_to, filesystem};
use engine_client::{ContainerSummary, Request};
use engine_node_api::volumes::{Change, Mark};
use replication_core::agent::Content;
use replication_core::{Record, Source, labels};
use volume_copy::{CopyError, Mirror, Progress};

use crate::files::Files;
use crate::{Agent, blocking};

/// Ends a copying thread when the future that waits for it is dropped.
struct CancelOnDrop(Progress);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

pub(crate) async fn create(agent: &Agent, record: &Record, copy: u64, content: Content) -> Result<(), Error> {
    let files = Files::of(&record.id);
    let resource = Resource::new(&record.id, record.minor);
    let draft = files.draft();
    let size = record.size;
    resource.down(&draft).await?;
    let create = async {
        files.begin_draft().map_err(failed_to("create the volume's directory"))?;
        let directory = draft.clone();
        blocking(move || backing::reserve(&directory, size)).await?;
        resource.create_metadata(&draft).await?;
        if content != Content::Unknown {
            resource.declare_zeros(&draft).await?;
        }
        if content == Content::Filesystem {
            resource.attach(&draft).await?;
            resource.promote().await?;
            fill(agent, record, resource.device()).await?;
            resource.down(&draft).await?;
        }
        let directory = draft.clone();
        blocking(move || backing::flush(&directory)).await?;
        files.install_draft(copy).map_err(failed_to("store the new copy"))
    };
    let outcome = create.await;
    if outcome.is_err() && resource.down(&draft).await.is_ok() {
        // If the draft cannot be deleted, the next attempt tries again.
        let _ = files.discard_draft();
    }
    outcome
}

async fn fill(agent: &Agent, record: &Record, device: PathBuf) -> Result<(), Error> {
    let size = record.size;
    if record.source.is_none() {
        return blocking(move || filesystem::format(&device, size).map(drop)).await;
    }
    let source = idle_directory(agent, record).await?;
    let cancel = CancelOnDrop(Progress::default());
    let progress = cancel.0.clone();
    blocking(move || {
        let mount = filesystem::format(&device, size)?;
        copy_files(&source, &mount.root(), &progress)
            .map_err(failed_to(format!("copy the volume's files into {}M", size >> 20)))
    })
    .await?;
    idle_directory(agent, record).await.map(drop)
}

fn copy_files(from: &Path, to: &Path, progress: &Progress) -> io::Result<()> {
    let mut mirror = Mirror::new(to);
    if mirror.update_from(from, progress).map_err(explain)?.unsettled != 0 {
        return Err(io::Error::other("they change although its services have stopped"));
    }
    mirror.sync().map_err(io::Error::other)
}

/// Words an error of the copy. Its remedies for a full disk do not apply, because the disk is the new volume.
fn explain(error: CopyError) -> io::Error {
    let lack = match error {
        CopyError::NoSpace { missing_bytes } => {
            format!("they need {}M more", missing_bytes.div_ceil(1 << 20))
        }
        CopyError::DiskFull { .. } => "they do not fit".to_owned(),
        other => return io::Error::other(other),
    };
    io::Error::other(format!("{lack}; raise the label {}, or remove the labels", labels::SIZE))
}

/// Returns the directory of the local volume. Fails while a container runs on it, since the leader stops only tasks.
async fn idle_directory(agent: &Agent, record: &Record) -> Result<PathBuf, Error> {
    let find = async {
        let request = Request::get("/containers/json").with_filters(&[("volume", &[record.name.as_str()])]);
        let running: Vec<ContainerSummary> = agent.engine().json(&request).await.map_err(io::Error::other)?;
        if let Some(container) = running.first() {
            let name = container.names.first().unwrap_or(&container.id).trim_start_matches('/');
            return Err(io::Error::other(format!("the container {name} uses it; stop that container")));
        }
        let directory = swarm_agent::volumes::data_directory(&agent.engine_socket, &record.as_volume()).await;
        directory.map_err(io::Error::other)
    };
    find.await.map_err(failed_to("read the local volume"))
}

/// Has the engine set aside the local volume, whose data both copies have now. That frees its name for the device.
pub(crate) async fn set_aside(agent: &Agent, name: &str, source: &Source) -> Result<(), Error> {
    let change =
        Change::SetAside { name: name.to_owned(), mark: Mark::new(&source.mark.id, source.mark.generation) };
    let set_aside = async {
        let mut request = Request::post("/_node/volumes");
        request.set_json(serde_json::to_vec(&change)?);
        agent.engine().call(&request).await.map(drop).map_err(io::Error::other)
    };
    set_aside.await.map_err(failed_to("set aside the former local volume"))
}
