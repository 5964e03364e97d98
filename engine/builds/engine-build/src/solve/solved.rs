//! The result of a build: an image's configuration and its layers.

use std::os::fd::OwnedFd;

use engine_image::{ImageConfig, ImageId, Lease, Platform};
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::images::InlineCache;
use super::tree::View;
use super::{Runner, Snapshot, SolveError, Solver};

/// A finished build. Its layers stay in the store until this value is dropped.
pub struct Solved {
    solver: Solver,
    pub(super) image: ImageConfig,
    pub(super) snapshot: Snapshot,
    raw: Vec<u8>,
    inline: InlineCache,
    /// Whether `BUILDKIT_INLINE_CACHE` is enabled.
    wants_inline: bool,
    /// The open view of the result's files, created on first use. A result without layers is represented by an empty
    /// directory, which the view owns. Storing the view here keeps that directory alive.
    view: std::sync::OnceLock<Result<View, String>>,
    /// The platform as it was requested. Empty for the engine's platform.
    platform: String,
    /// The results for the other platforms of a multi-platform build.
    pub(super) others: Vec<Solved>,
}

impl Solved {
    /// Assembles a build's result. `times` holds each new layer's creation time, in nanoseconds. This function reads no
    /// clock, so identical builds get the same image ID.
    pub(super) fn new(
        runner: &Runner,
        mut image: ImageConfig,
        base: Option<&ImageConfig>,
        times: &[u64],
        epoch: Option<u64>,
        snapshot: Snapshot,
        inline: InlineCache,
    ) -> Self {
        let argument =
            |name: &str| runner.options.build_args.get(name).cloned().flatten().filter(|it| !it.is_empty());
        // An entry without a layer has the time of the layer before it, or else of the first.
        let mut created =
            epoch.or(times.first().copied()).map(timestamp).or(base.map(|base| base.created.clone()));
        let mut times = times.iter();
        for entry in image.history.iter_mut().skip(base.map_or(0, |base| base.history.len())) {
            if !entry.empty_layer {
                created = times.next().map(|time| timestamp(epoch.unwrap_or(*time)));
            }
            entry.created = created.clone().unwrap_or_else(|| timestamp(0));
        }
        image.created = created.unwrap_or_else(|| timestamp(0));
        image.rootfs.diff_ids = snapshot.diff_ids();
        Self {
            solver: runner.solver.clone(),
            raw: serde_json::to_vec(&image).expect("plain values"),
            wants_inline: argument("BUILDKIT_INLINE_CACHE")
                .is_some_and(|it| matches!(it.as_str(), "1" | "true" | "True")),
            view: std::sync::OnceLock::new(),
            platform: runner.options.platform.clone(),
            others: Vec::new(),
            image,
            snapshot,
            inline,
        }
    }

    /// The image's configuration as JSON.
    pub fn config(&self) -> &[u8] {
        &self.raw
    }

    /// Returns each requested platform with its result, starting with this result.
    pub fn platforms(&self) -> impl Iterator<Item = (&str, &Solved)> {
        std::iter::once(self).chain(&self.others).map(|one| (one.platform.as_str(), one))
    }

    /// Returns the result that best matches the platform `wanted`, for use as a stage of another build. A
    /// single-platform result is returned for any platform.
    pub(super) fn for_platform(&self, wanted: &Platform) -> Option<&Solved> {
        let ranked = self.platforms().filter_map(|(_, one)| Some((wanted.rank(&one.image.platform())?, one)));
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, one)| one).or(self.others.is_empty().then_some(self))
    }

    /// Stores the image of each platform under these names. With `inline_cache`, the image can be used for
    /// `--cache-from`. This call blocks.
    pub fn store_image(&self, names: &[String], inline_cache: bool) -> Result<ImageId, SolveError> {
        self.store_image_leased(&self.solver.store().lease(), names, inline_cache)
    }

    /// Stores the images like [`Self::store_image`], and adds them to the lease, which protects them from removal, for
    /// example during a push.
    pub fn store_image_leased(
        &self,
        store: &Lease,
        names: &[String],
        inline_cache: bool,
    ) -> Result<ImageId, SolveError> {
        #[derive(Serialize)]
        struct WithCache<'a> {
            #[serde(flatten)]
            image: &'a ImageConfig,
            #[serde(flatten)]
            cache: &'a InlineCache,
        }
        let tag =
            |name: &String| crate::tag_of(name).map_err(|error| format!("invalid tag {name:?}: {error}"));
        let tags = names.iter().map(tag).collect::<Result<Vec<_>, _>>()?;
        let configs = self.platforms().map(|(_, one)| match inline_cache || one.wants_inline {
            true => serde_json::to_vec(&WithCache { image: &one.image, cache: &one.inline })
                .expect("plain values"),
            false => one.raw.clone(),
        });
        let id = store.add_platforms(configs.collect()).map_err(|error| error.report())?.id;
        for tag in &tags {
            store.tag(&id, tag).map_err(|error| error.report())?;
            self.solver.engine.image_event("tag", &id, &tag.to_string());
        }
        Ok(id)
    }

    /// Opens the root directory of the result's files, read-only. Blocks.
    pub fn files(&self) -> Result<OwnedFd, SolveError> {
        let view = self
            .view
            .get_or_init(|| self.snapshot.open(self.solver.store()))
            .as_ref()
            .map_err(Clone::clone)?;
        Ok(view.root.try_clone().map_err(|error| format!("could not open the result: {error}"))?)
    }
}

fn timestamp(nanos: u64) -> String {
    let time = OffsetDateTime::from_unix_timestamp_nanos(nanos.into()).ok();
    time.and_then(|time| time.format(&Rfc3339).ok()).expect("64 bits of nanoseconds end in the year 2554")
}
