//! Tests transfers from this crate's sender to its receiver, over an in-memory connection.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engine_build::solve::{Directory, Filter};
use rand::{RngExt, SeedableRng};

use super::*;
use crate::messages::session::{Packet, Stat};
use engine_grpc::{self as grpc, Call, Channel, Status};

struct Rig {
    temporary: tempfile::TempDir,
    contexts: Arc<Contexts>,
    channel: Channel,
}

impl Rig {
    /// Creates a rig whose client serves the directory `source`.
    async fn new() -> Rig {
        Rig::with_client(|source, mut call| async move {
            send_trees(
                vec![(String::new(), fs::File::open(source).unwrap().into())],
                &call.sender,
                &mut call.receiver,
            )
            .await
            .map(drop)
        })
        .await
    }

    async fn with_client<F>(client: impl Fn(PathBuf, Call) -> F + Send + 'static) -> Rig
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let temporary = tempfile::tempdir().unwrap();
        let source = temporary.path().join("source");
        fs::create_dir(&source).unwrap();
        let (near, far) = tokio::io::duplex(4096);
        tokio::spawn(grpc::serve(far, move |call| client(source.clone(), call)));
        let (channel, connection) = grpc::connect(near).await.unwrap();
        tokio::spawn(connection);
        Rig { contexts: Contexts::open(temporary.path().join("kept")), temporary, channel }
    }

    fn source(&self) -> PathBuf {
        self.temporary.path().join("source")
    }

    /// Fetches the directory, and returns it with the number of bytes transferred.
    async fn fetch(&self) -> Result<(Directory, u64), Status> {
        let bytes = AtomicU64::new(0);
        let count = |now| bytes.store(now, Ordering::Relaxed);
        let key = ("key".to_owned(), "context".to_owned());
        let directory = self.contexts.fetch(&self.channel, key, &Filter::default(), &count).await?;
        Ok((directory, bytes.into_inner()))
    }

    fn trees(&self) -> Vec<PathBuf> {
        self.contexts
            .records()
            .iter()
            .map(|record| self.temporary.path().join("kept").join(&record.id))
            .collect()
    }
}

/// Describes all properties of a file tree that are visible to a build.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    let mut ahead = vec![root.to_owned()];
    while let Some(directory) = ahead.pop() {
        for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let meta = path.symlink_metadata().unwrap();
            let content = meta.is_file().then(|| (meta.nlink(), fs::read(&path).unwrap()));
            let text =
                format!("{:o} {:?} {content:?} {:?}", meta.mode(), meta.modified(), path.read_link().ok());
            all.insert(path.strip_prefix(root).unwrap().to_owned(), text);
            ahead.extend(meta.is_dir().then_some(path));
        }
    }
    all
}

#[tokio::test]
async fn the_kept_tree_follows_random_edits() {
    let rig = Rig::new().await;
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    let mut pick = |count: usize| random.random_range(0..count);
    for round in 0..std::env::var("FILE_EDITS").map_or(150_u64, |text| text.parse().unwrap()) {
        let [path, other] = [(); 2].map(|()| {
            let names: PathBuf = (0..=pick(3)).map(|_| ["a", "a-b", "ü"][pick(3)]).collect();
            rig.source().join(names)
        });
        let is_link = |path: &Path| path.ancestors().any(Path::is_symlink);
        // Many edits are impossible in the tree as it is, and fail.
        let _ = match pick(8) {
            0 => fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)),
            _ if is_link(&path) || is_link(&other) => Ok(()),
            1 | 2 => fs::write(&path, vec![round as u8; pick(3) * 40_000]).and_then(|()| {
                // The clock is too coarse for edits this fast.
                fs::File::open(&path)?
                    .set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_millis(round))
            }),
            3 => fs::create_dir_all(&path),
            4 => std::os::unix::fs::symlink(["a", "../a-b", "nosuch"][pick(3)], &path),
            5 => fs::hard_link(&other, &path),
            6 => fs::rename(&other, &path),
            _ => fs::set_permissions(&path, fs::Permissions::from_mode([0o700, 0o4755, 0o1777][pick(3)])),
        };
        drop(rig.fetch().await.unwrap());
        let [tree] = &rig.trees()[..] else { panic!("round {round}: {:?}", rig.trees()) };
        assert!(describe(tree) == describe(&rig.source()), "round {round}");
    }
}

#[tokio::test]
async fn only_changes_travel_and_a_tree_in_use_stays() {
    let rig = Rig::new().await;
    fs::write(rig.source().join("large"), vec![1; 3 << 20]).unwrap();
    fs::write(rig.source().join("small"), "one").unwrap();
    assert!(rig.fetch().await.unwrap().1 > 3 << 20);
    fs::write(rig.source().join("small"), "second").unwrap();
    let (first, bytes) = rig.fetch().await.unwrap();
    let (_same, again) = rig.fetch().await.unwrap();
    assert!(bytes < 200 && again < bytes && rig.trees().len() == 1, "{bytes} {again}");

    fs::write(rig.source().join("small"), "the third").unwrap();
    drop(rig.fetch().await.unwrap());
    assert_eq!(rig.contexts.remove(|_| true).len(), 1, "the tree in use is not removed");
    assert_eq!(fs::read(rig.trees()[0].join("small")).unwrap(), b"second");
    drop(first);

    let paths = ["nosuch", "small"].map(String::from);
    assert_eq!(read_files(&rig.channel, "context", &paths).await.unwrap(), [None, Some("the third".into())]);
}

#[tokio::test]
async fn a_bad_transfer_is_an_error_and_leaves_nothing() {
    let file = |path: &str, size| {
        let stat = Stat { path: path.into(), mode: 0o644, size, ..Stat::default() };
        Packet { stat: Some(stat), ..Packet::default() }
    };
    let data = |id, data: &'static str| Packet { kind: DATA, id, data: data.into(), stat: None };
    let end = Packet::default;
    for (packets, error) in [
        (vec![file("../escaped", 0), end()], "invalid path"),
        (vec![file("f", i64::MAX), end()], "no space left"),
        (vec![file("f", 5), end(), data(7, "x"), data(7, "")], "not requested"),
        (vec![file("f", 5), end(), data(0, "")], "could not read"),
        (vec![file("f", 5), end(), data(0, "x")], "client"),
        (vec![Packet { kind: ERROR, ..data(0, "open d: permission denied") }], "sender: open d"),
    ] {
        let rig = Rig::with_client(move |_, call| {
            let mut frames = Vec::new();
            packets.iter().for_each(|packet| grpc::frame(packet, &mut frames));
            async move {
                let Call { sender, mut receiver, .. } = call;
                sender.send_frames(frames).await?;
                receiver.next::<Packet>().await.map(drop)
            }
        })
        .await;
        let message = rig.fetch().await.err().unwrap().message;
        assert!(message.contains(error), "{error}: {message}");
        let left = describe(rig.temporary.path())
            .into_keys()
            .filter(|path| !["source", "kept"].iter().any(|own| path == Path::new(own)));
        assert_eq!(left.collect::<Vec<_>>(), [] as [PathBuf; 0], "{error}");
    }
}
