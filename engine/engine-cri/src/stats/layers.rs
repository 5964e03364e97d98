//! Measures the sizes of writable layers, which kubelet uses to decide on pod eviction.
//!
//! Calls never wait for a layer to be scanned. They return the latest figures, and start the next scan if it is due.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::number;
use crate::proto::{FilesystemUsage, Text};
use crate::{Cri, now};

/// The shortest pause between two scans of the writable layers.
const PAUSE: Duration = Duration::from_secs(9);
/// The length of the pause after a scan, as a multiple of that scan's duration. The pause is clamped between `PAUSE`
/// and `LONGEST_PAUSE`.
const PAUSE_PER_WALK: u32 = 100;
/// The longest pause between two scans of the writable layers. With a longer pause, a pod could fill the disk
/// unnoticed.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Layers {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The time of measurement, bytes and inodes of each container's layer.
    sizes: BTreeMap<String, (i64, u64, u64)>,
    is_walking: bool,
    next_walk: Option<Instant>,
}

impl Layers {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no code panics holding it")
    }
}

/// Returns the usage of a container's writable layer, which is zero until the first measurement.
pub(super) fn usage(cri: &Arc<Cri>, container: &str) -> FilesystemUsage {
    let mut state = cri.layers.state();
    if !state.is_walking && state.next_walk.is_none_or(|next| next <= Instant::now()) {
        state.is_walking = true;
        let cri = cri.clone();
        tokio::task::spawn_blocking(move || walk(&cri));
    }
    let (timestamp, bytes, inodes) = state.sizes.get(container).copied().unwrap_or((now(), 0, 0));
    let fs_id = Some(Text { text: cri.daemon.image_store().root().to_string_lossy().into_owned() });
    FilesystemUsage { timestamp, fs_id, used_bytes: number(bytes), inodes_used: number(inodes) }
}

fn walk(cri: &Cri) {
    let began = Instant::now();
    let mut sizes = BTreeMap::new();
    for container in cri.containers() {
        let Some(layer) = cri.daemon.image_store().writable(&container.id) else { continue };
        let measured =
            File::open(&layer.upper).and_then(|upper| engine_image::archive::disk_usage(upper.as_fd()));
        // A directory that was replaced during the walk must not make the layer look empty.
        let last = || cri.layers.state().sizes.get(&container.id).copied();
        if let Some(size) = measured.ok().map(|(bytes, inodes)| (now(), bytes, inodes)).or_else(last) {
            sizes.insert(container.id.clone(), size);
        }
    }
    let pause = (began.elapsed() * PAUSE_PER_WALK).clamp(PAUSE, LONGEST_PAUSE);
    *cri.layers.state() = State { sizes, is_walking: false, next_walk: Some(Instant::now() + pause) };
}
