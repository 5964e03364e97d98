//! The changes that commands have requested to the cluster's list of machines, and that the store does not have yet.
//! Each is an empty file in the cluster's directory, so that a repair needs no quorum and a killed command loses nothing.

use std::collections::BTreeSet;
use std::path::PathBuf;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use uuid::Uuid;

use crate::leave::remove_file;
use crate::routing::Network;

/// The requested changes, with their machines' ids.
pub(super) type Changes = BTreeSet<(Uuid, Change)>;

/// What a command has changed about a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Change {
    /// Its role, its addresses or its keys.
    Entry,
    /// Its engine's options.
    Options,
    /// The machine is deleted, or is no longer the cluster's concern.
    Removal,
    /// Its creator has given up the keys with which it was created.
    Disowning,
}

impl Change {
    const ALL: [Self; 4] = [Self::Entry, Self::Options, Self::Removal, Self::Disowning];

    /// Requests this change, which the next sync makes. The caller holds the cluster's lock.
    pub(crate) fn request(self, context: &Context, cluster: &MachineName, id: Uuid) -> Result<(), Failure> {
        if !matches!(crate::cluster::find(context, cluster), Ok(Some(record)) if Network::of(&record).is_reachable())
        {
            return Ok(());
        }
        context.store.make_dir(&directory(context, cluster))?;
        machine_store::write_atomic(&self.file(context, cluster, id), b"", 0o600)?;
        // A machine may join again before its removal has reached the store.
        if self == Self::Entry { remove_file(Self::Removal.file(context, cluster, id)) } else { Ok(()) }
    }

    fn file(self, context: &Context, cluster: &MachineName, id: Uuid) -> PathBuf {
        directory(context, cluster).join(id.to_string()).with_extension(self.extension())
    }

    fn extension(self) -> &'static str {
        match self {
            Self::Entry => "entry",
            Self::Options => "options",
            Self::Removal => "removal",
            Self::Disowning => "disowning",
        }
    }
}

pub(super) fn load(context: &Context, cluster: &MachineName) -> Changes {
    let parse = |file: std::fs::DirEntry| {
        let name = file.file_name().into_string().ok()?;
        let (id, extension) = name.split_once('.')?;
        Some((id.parse().ok()?, Change::ALL.into_iter().find(|it| it.extension() == extension)?))
    };
    std::fs::read_dir(directory(context, cluster)).into_iter().flatten().flatten().filter_map(parse).collect()
}

pub(super) fn clear(context: &Context, cluster: &MachineName, changes: &Changes) -> Result<(), Failure> {
    changes.iter().try_for_each(|(id, change)| remove_file(change.file(context, cluster, *id)))
}

fn directory(context: &Context, cluster: &MachineName) -> PathBuf {
    context.store.cluster(cluster).join("unpublished")
}
