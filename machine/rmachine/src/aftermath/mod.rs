//! Deals with what a provider may still bill after machines are removed: their uploaded [`Image`], and the servers that
//! an earlier `rm -f` could not delete. Nothing here fails the command that calls it.

mod image;
pub(crate) mod leftovers;

use std::collections::BTreeSet;

pub(crate) use image::Image;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_types::{MachineName, Record};

/// What must be noted before machines are removed, because their records are gone afterwards.
pub(crate) struct Aftermath {
    records: Vec<Record>,
    images: Vec<Image>,
}

impl Aftermath {
    pub(crate) fn of(context: &Context, names: &[MachineName]) -> Self {
        let records = names.iter().filter_map(|name| context.store.load(name).ok()).collect();
        Self { records, images: Image::of_all(context, names) }
    }

    /// Runs after the removal, whether or not that has succeeded. With [`Answer::Yes`], it asks nothing.
    pub(crate) fn settle(self, context: &Context, answer: Answer) {
        let Ok(left) = context.store.leftovers() else { return };
        let has_failed = |record: &Record| {
            context.store.exists(&record.name) || left.iter().any(|(_, leftover)| leftover.id == record.id)
        };
        // A provider that has just failed would only delay the command further.
        if self.records.iter().any(has_failed) || context.cancel().is_cancelled() {
            return;
        }
        let drivers: BTreeSet<&str> = self.records.iter().map(|record| record.driver_name.as_str()).collect();
        for (store, record) in left.into_iter().filter(|(_, it)| drivers.contains(it.driver_name.as_str())) {
            leftovers::retry_if_due(context, &store, record);
        }
        self.images.iter().for_each(|image| image.offer(context, answer));
    }
}
