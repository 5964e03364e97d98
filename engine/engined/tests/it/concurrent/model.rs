//! A sequential model of the engine, and the search for a serial order that explains a round.

use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Identifies a container before its ID is known. The key is stored in a label of the container.
pub(super) type Key = u32;

/// The engine's state as reported by its list endpoints.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) objects: Objects,
    pub(super) ids: BTreeMap<Key, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Objects {
    pub(super) containers: BTreeMap<Key, Container>,
    /// The networks, each with its subnet if the user chose one.
    pub(super) networks: BTreeMap<String, Option<String>>,
    pub(super) volumes: BTreeSet<String>,
    /// The image of each tag.
    pub(super) tags: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Container {
    pub(super) name: String,
    /// The ID of the container's image. In a request, this field holds the image's tag instead.
    pub(super) image: String,
    pub(super) running: bool,
    pub(super) networks: BTreeSet<String>,
    pub(super) volume: Option<String>,
    /// Whether the container publishes a port. All containers compete for the same port.
    pub(super) publishes: bool,
}

/// An atomic change. Most requests are one step, but a prune is one step per object.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Create(Key, Container),
    Start(Key),
    Stop(Key),
    Remove(Key),
    Rename(Key, String),
    Connect(Key, String),
    Disconnect(Key, String),
    CreateNetwork(String, Option<String>),
    RemoveNetwork(String),
    PruneNetwork(String),
    CreateVolume(String),
    RemoveVolume(String),
    SetTag {
        tag: String,
        image: String,
    },
    CopyTag {
        from: String,
        to: String,
    },
    RemoveTag(String),
    /// Always succeeds, and changes nothing that is modelled.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    Refused,
    /// The step may or may not have taken effect.
    Unknown,
}

/// Checks that some serial order of the successful steps turns the state `before` into `after`. Also checks that each
/// refusal was justified: the model must refuse the same step at some point in a valid order. A refusal is exempt from
/// this check if another refused step explains it (see `holds_up`).
pub(super) fn check(before: &State, steps: &[(Step, Outcome)], after: &State) -> Result<(), String> {
    let (refused, changes): (Vec<_>, Vec<_>) =
        steps.iter().partition(|(_, outcome)| *outcome == Outcome::Refused);
    if !has_order(&before.objects, &changes, &after.objects) {
        return Err("no serial order explains the successes and the state".into());
    }
    for &refusal in &refused {
        let is_excused = refused.iter().any(|(failed, _)| holds_up(failed, &refusal.0));
        if !is_excused && !has_order(&before.objects, &[&changes[..], &[refusal]].concat(), &after.objects) {
            return Err(format!("no serial order explains the refusal of {:?}", refusal.0));
        }
    }
    Ok(())
}

/// Returns whether the step `failed` explains why the step `refused` was refused. As in Docker, a container and its
/// networks cannot be removed while a start or connect is in progress, even if that start or connect later fails.
fn holds_up(failed: &Step, refused: &Step) -> bool {
    match (failed, refused) {
        (Step::Start(started), Step::Remove(removed)) => started == removed,
        (Step::Start(_), Step::RemoveNetwork(_)) => true,
        (Step::Connect(_, joined), Step::RemoveNetwork(removed)) => joined == removed,
        _ => false,
    }
}

fn has_order(before: &Objects, steps: &[&(Step, Outcome)], after: &Objects) -> bool {
    // Each entry is a state and the steps that remain to be applied.
    let mut open = vec![(before.clone(), BTreeSet::from_iter(0..steps.len()))];
    let mut seen = HashSet::new();
    while let Some((objects, left)) = open.pop() {
        if objects == *after && left.iter().all(|index| steps[*index].1 == Outcome::Unknown) {
            return true;
        }
        for index in &left {
            let (step, outcome) = steps[*index];
            let next = match (outcome, objects.clone().apply(step)) {
                (Outcome::Done | Outcome::Unknown, Some(next)) => next,
                (Outcome::Refused, None) => objects.clone(),
                // Several stops that wait for one exit all succeed, and `rm --force` takes a stopped container too.
                (Outcome::Done, None) if matches!(step, Step::Stop(_)) => objects.clone(),
                _ => continue,
            };
            // No step brings a container back.
            if matches!(step, Step::Remove(key) if next != objects && after.containers.contains_key(key)) {
                continue;
            }
            let mut rest = left.clone();
            rest.remove(index);
            if seen.insert((next.clone(), rest.clone())) {
                open.push((next, rest));
            }
        }
    }
    false
}

impl Objects {
    /// Applies a step to the model. Returns `None` if the step must be refused.
    fn apply(mut self, step: &Step) -> Option<Objects> {
        match step.clone() {
            Step::Create(key, container) => {
                let image = self.tags.get(&container.image)?.clone();
                require(!self.any(|other| other.name == container.name))?;
                self.volumes.extend(container.volume.clone());
                self.containers.insert(key, Container { image, ..container });
            }
            Step::Start(key) => self.containers.get_mut(&key).filter(|it| !it.running)?.running = true,
            Step::Stop(key) => self.containers.get_mut(&key).filter(|it| it.running)?.running = false,
            Step::Remove(key) => require(!self.containers.remove(&key)?.running)?,
            Step::Rename(key, name) => {
                require(!self.any(|other| other.name == name))?;
                self.containers.get_mut(&key)?.name = name;
            }
            Step::Connect(key, network) => {
                require(self.networks.contains_key(&network))?;
                let container = self.containers.get_mut(&key)?;
                let is_new = container.networks.insert(network);
                require(is_new || !container.running)?;
            }
            Step::Disconnect(key, network) => {
                require(self.containers.get_mut(&key)?.networks.remove(&network))?
            }
            Step::CreateNetwork(name, subnet) => {
                require(subnet.is_none() || self.networks.values().all(|other| *other != subnet))?;
                require(self.networks.insert(name, subnet).is_none())?;
            }
            Step::RemoveNetwork(name) => drop(self.networks.remove(&name)?),
            Step::PruneNetwork(name) => {
                require(!self.any(|it| it.networks.contains(&name)))?;
                self.networks.remove(&name)?;
            }
            Step::CreateVolume(name) => self.volumes.extend([name]),
            Step::RemoveVolume(name) => require(self.volumes.remove(&name))?,
            Step::SetTag { tag, image } => drop(self.tags.insert(tag, image)),
            Step::CopyTag { from, to } => drop(self.tags.insert(to, self.tags.get(&from)?.clone())),
            Step::RemoveTag(tag) => {
                let image = self.tags.remove(&tag)?;
                require(
                    self.tags.values().any(|other| *other == image) || !self.any(|it| it.image == image),
                )?;
            }
            Step::Other => {}
        }
        self.fault().is_none().then_some(self)
    }

    /// Returns the invariant that this state violates, if any.
    pub(super) fn fault(&self) -> Option<&'static str> {
        let has_port = |it: &&Container| it.running && it.publishes && !it.networks.is_empty();
        if self.containers.values().filter(has_port).count() > 1 {
            Some("two containers have one port")
        } else if self
            .any(|it| it.running && it.networks.iter().any(|name| !self.networks.contains_key(name)))
        {
            Some("the network of a running container is gone")
        } else if self.any(|it| it.volume.iter().any(|name| !self.volumes.contains(name))) {
            Some("the volume of a container is gone")
        } else {
            None
        }
    }

    fn any(&self, holds: impl Fn(&Container) -> bool) -> bool {
        self.containers.values().any(holds)
    }
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}
