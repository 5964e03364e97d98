//! What a plan says about a volume, and which of that needs the user's consent.

use machine_control::failure::Failure;
use swarm_api::volumes::SHARED_LABEL;

/// What a [`Change`](super::Change) does to one volume.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    StartsEmpty {
        volume: String,
    },
    /// The volume starts empty, and seems meant to be `former` under a new name.
    Replaces {
        volume: String,
        former: String,
    },
    /// The volume starts empty, where its service has the anonymous volume `former` on `machine`.
    ReplacesAnonymous {
        volume: String,
        former: String,
        machine: String,
    },
    /// A service mounts the volume together with `other`, which is on another machine.
    IsApart {
        volume: String,
        service: String,
        other: String,
        machine: String,
    },
    /// A service no longer mounts a directory of its machine that it has written to.
    LeavesDirectory {
        directory: String,
        service: String,
    },
    /// A service no longer has the volume at this path, although the volume keeps a user.
    IsDropped {
        volume: String,
        service: String,
        path: String,
    },
    /// Each machine of a service gets its own volume of this name. With `has_data`, the service has had just one.
    IsSpread {
        volume: String,
        service: String,
        has_data: bool,
    },
    LosesUsers {
        volume: String,
    },
    /// A service with an anonymous volume is removed.
    LeavesAnonymous {
        volume: String,
        service: String,
    },
    /// A service gets a copy from the workstation, a directory of its machine, or nothing in the place of the volume.
    IsHidden {
        volume: String,
        service: String,
        path: String,
    },
    /// A service that has kept data in the volume gets the label of a cache.
    BecomesCache {
        volume: String,
        service: String,
    },
    /// The volume is new, and another stack has one of the same name. The project may have been renamed.
    HasNamesake {
        volume: String,
        stack: String,
    },
    /// A service gets the volume at another path, so its program may no longer find its data.
    ChangesPath {
        volume: String,
        service: String,
        former: String,
        path: String,
    },
    /// Several replicas begin to write to the volume, which destroys the files of most databases.
    GetsReplicas {
        volume: String,
        service: String,
        count: u64,
    },
    /// A new volume is a replicated one.
    IsReplicated {
        volume: String,
    },
    /// A local volume becomes a replicated one.
    GainsCopy {
        volume: String,
    },
    /// A replicated volume becomes a local one.
    LosesCopy {
        volume: String,
    },
    /// A replicated volume gets a larger size while it has only one current copy.
    GrowsLater {
        volume: String,
    },
    /// An external volume does not exist.
    IsAbsent {
        volume: String,
    },
    /// A renamed service would write to the volume while it still runs under its former name.
    GetsTwoWriters {
        volume: String,
        new: String,
        former: String,
    },
}

impl Effect {
    /// Returns the line of the plan.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::StartsEmpty { volume } => format!("{volume} starts empty"),
            Self::Replaces { volume, former } => format!("{volume} starts empty, in the place of {former}"),
            Self::ReplacesAnonymous { volume, .. } => {
                format!("{volume} starts empty, in the place of an anonymous volume")
            }
            Self::IsApart { volume, service, other, .. } => {
                format!("{volume} is not on the machine of {other}, and {service} mounts both")
            }
            Self::LeavesDirectory { directory, service } => {
                format!("{directory} keeps its data on its machine, but {service} no longer writes to it")
            }
            Self::IsDropped { volume, service, path } => {
                format!("{volume} keeps its data, but {service} no longer has that data at {path}")
            }
            Self::IsSpread { volume, service, .. } => {
                format!(
                    "{volume} is not shared between machines, so {service} gets a separate one on each further machine"
                )
            }
            Self::LosesUsers { volume } => format!("{volume} loses its last service, and keeps its data"),
            Self::IsHidden { volume, service, path } => {
                format!("{volume} is replaced at {path} in {service}")
            }
            Self::LeavesAnonymous { volume, service } => format!(
                "{volume}, an anonymous volume of {service}, is not passed on to another service, and `docker volume \
                 prune` deletes it"
            ),
            Self::BecomesCache { volume, service } => {
                format!(
                    "{volume} becomes a cache of {service}, which may then start elsewhere with an empty volume"
                )
            }
            Self::HasNamesake { volume, stack } => format!(
                "{volume} is new, but stack {stack} has one like it; only if that is this project under a former name, add `-p {stack}`"
            ),
            Self::ChangesPath { volume, service, former, path } => {
                format!(
                    "{volume} is mounted at {path} in {service}, which does not start if its image needs the data at {former}"
                )
            }
            Self::GetsReplicas { volume, service, count } => {
                format!(
                    "{volume} is written by {count} replicas of {service}; if it holds a VOLUME of their image, only one starts \
                     without the label {SHARED_LABEL}=true"
                )
            }
            Self::IsReplicated { volume } => format!("{volume} gets a copy on each of two machines"),
            Self::GainsCopy { volume } => {
                format!("{volume} becomes replicated, and its services stop until both copies have its files")
            }
            Self::LosesCopy { volume } => {
                format!("{volume} becomes a local volume, and no longer survives the loss of its machine")
            }
            Self::GrowsLater { volume } => {
                format!("{volume} keeps its size until both copies are current again")
            }
            Self::IsAbsent { volume } => format!("{volume} is external, but does not exist"),
            Self::GetsTwoWriters { volume, new, former } => {
                format!("{volume} would be written by both {former} and {new}")
            }
        }
    }

    /// Returns whether `--start-empty` may name this volume.
    pub(crate) fn accepts_flag_for(&self, name: &str) -> bool {
        matches!(self, Self::Replaces { volume, .. } | Self::ReplacesAnonymous { volume, .. } | Self::IsSpread { volume, .. } | Self::StartsEmpty { volume } | Self::IsHidden { volume, .. } if volume == name)
    }

    /// Returns why the plan must not be applied. `may_start_empty` has the values of `--start-empty`.
    pub(crate) fn refusal(&self, may_start_empty: &[String]) -> Option<Failure> {
        match self {
            Self::Replaces { volume, former } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("volume {volume} would start empty, while the data stays in {former}")).hint(format!(
                    "to keep using the data, give the volume `name: {former}` in its Compose file; otherwise add \
                     `--start-empty {volume}`"
                )),
            ),
            Self::ReplacesAnonymous { volume, former, machine } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("volume {volume} would start empty, while the data stays in an anonymous volume")).hint(format!(
                    "to keep the data, scale the service to 0, and run `rmachine ssh {machine} docker run --rm -v \
                     {former}:/from -v {volume}:/to busybox cp -a /from/. /to`; otherwise add `--start-empty {volume}`"
                )),
            ),
            Self::IsSpread { volume, service, has_data: true } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("the replicas of `{service}` on other machines would not have the data of volume {volume}"))
                    .hint(format!("keep the service on one machine, or use a file server; otherwise add `--start-empty {volume}`")),
            ),
            Self::IsApart { volume, service, other, machine } => Some(
                Failure::new(format!("service `{service}` cannot mount {volume} and {other}, which are on different machines"))
                    .hint(format!("run `rmachine volume move {volume} {machine}` first")),
            ),
            Self::IsHidden { volume, service, path } if !may_start_empty.contains(volume) => Some(
                Failure::new(format!("service `{service}` would no longer see the data of volume {volume} at {path}")).hint(
                    format!(
                        "mount the path as before, and empty a mounted file that was empty then; to go on without the \
                         data, add `--start-empty {volume}`"
                    ),
                ),
            ),
            Self::IsAbsent { volume } => Some(
                Failure::new(format!("the external volume {volume} is on no machine that answers")).hint(format!(
                    "restore it, create it with `docker volume create {volume}`, or remove `external` from its Compose \
                     file; `apply --machines-only` creates a cluster without its stacks"
                )),
            ),
            Self::GetsTwoWriters { volume, new, former } => Some(
                Failure::new(format!("the new service `{new}` would write to volume {volume} while `{former}` still does"))
                    .hint(format!("`--prune` removes `{former}` first, and keeps the volume")),
            ),
            _ => None,
        }
    }
}
