//! Generates and sends the requests of a round, and translates their responses into steps of the model.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde_json::{Value, json};

use super::client::{Answer, Client, items, text};
use super::model::{Container, Key, Outcome, State, Step};

pub(super) const REPOSITORY: &str = "127.0.0.1:5000/app";
pub(super) const SUBNET: &str = "10.77.0.0/24";
const NAMES: [&str; 4] = ["web", "worker", "proxy", "store"];
const NETWORKS: [&str; 3] = ["front", "middle", "rear"];
const VOLUMES: [&str; 2] = ["logs", "uploads"];
const TAGS: [&str; 3] = ["a", "b", "local"];
/// The error messages of refusals that Docker reports with status 400 or 500.
const REFUSALS: [&str; 3] = ["with the same name", "port is already allocated", "is not connected to"];

pub(super) struct Inputs {
    /// The ID and the archive of each tag in the registry.
    pub(super) images: BTreeMap<String, (String, Vec<u8>)>,
    pub(super) context: Vec<u8>,
}

#[derive(Debug)]
pub(super) struct Request {
    method: &'static str,
    path: String,
    body: Body,
    meaning: Meaning,
}

#[derive(Debug)]
enum Body {
    None,
    Json(String),
    Image(String),
    Context,
}

#[derive(Debug)]
enum Meaning {
    Step(Step),
    ForceRemove(Key),
    /// The pull or load of a tag.
    Fetch(String),
    PruneContainers,
    PruneNetworks,
    PruneVolumes,
}

/// Chooses the random requests of a round. Most of them concern the same kind of object, such as containers or volumes,
/// so that they race.
pub(super) fn choose(state: &State, count: usize, random: &mut StdRng) -> Vec<Request> {
    let subjects = [of_containers, of_networks, of_volumes, of_images, of_containers, of_networks];
    let main = random.random_range(0..subjects.len());
    let request = |_| {
        let subject = if random.random_ratio(2, 3) { main } else { random.random_range(0..subjects.len()) };
        subjects[subject](state, random).unwrap_or_else(|| create(state, random))
    };
    (0..count).map(request).collect()
}

fn create(state: &State, random: &mut StdRng) -> Request {
    let key: Key = random.random();
    let network = state.objects.networks.keys().choose(random).expect("bridge is always there").clone();
    let container = Container {
        name: pick(&NAMES, random),
        image: state.objects.tags.keys().choose(random).cloned().unwrap_or_else(|| pick(&TAGS, random)),
        running: false,
        networks: [network.clone()].into(),
        volume: random.random_bool(0.5).then(|| pick(&VOLUMES, random)),
        publishes: random.random_bool(0.5),
    };
    let body = json!({
        "Image": format!("{REPOSITORY}:{}", container.image),
        "Cmd": ["sleep", "600"],
        "Labels": { "key": key.to_string() },
        "HostConfig": {
            "NetworkMode": network,
            "Binds": container.volume.as_ref().map(|name| [format!("{name}:/data")]),
            "PortBindings": container.publishes.then(|| json!({ "80/tcp": [{ "HostPort": "8080" }] })),
        },
    });
    post(format!("/containers/create?name={}", container.name), Step::Create(key, container)).json(&body)
}

fn of_containers(state: &State, random: &mut StdRng) -> Option<Request> {
    let (&key, id) = state.ids.iter().choose(random)?;
    let name = pick(&NAMES, random);
    Some(match random.random_range(0..16) {
        0..=5 => post(format!("/containers/{id}/start"), Step::Start(key)),
        6 => post(format!("/containers/{id}/stop?t=0"), Step::Stop(key)),
        7 => post(format!("/containers/{id}/kill"), Step::Stop(key)),
        8 => delete(format!("/containers/{id}"), Step::Remove(key)),
        9 => delete(format!("/containers/{id}?force=1"), Meaning::ForceRemove(key)),
        10 | 11 => post(format!("/containers/{id}/rename?name={name}"), Step::Rename(key, name)),
        12 => post("/containers/prune", Meaning::PruneContainers),
        _ => return None,
    })
}

fn of_networks(state: &State, random: &mut StdRng) -> Option<Request> {
    let name = pick(&NETWORKS, random);
    Some(match (random.random_range(0..13), state.ids.iter().choose(random)) {
        (0 | 1, _) => delete(format!("/networks/{name}"), Step::RemoveNetwork(name)),
        (2, _) => post("/networks/prune", Meaning::PruneNetworks),
        (3..=5, Some((&key, id))) => post(format!("/networks/{name}/connect"), Step::Connect(key, name))
            .json(&json!({ "Container": id })),
        (6 | 7, Some((&key, id))) => {
            let name = state.objects.containers[&key].networks.iter().choose(random)?.clone();
            post(format!("/networks/{name}/disconnect"), Step::Disconnect(key, name))
                .json(&json!({ "Container": id }))
        }
        (8 | 9, _) => return of_containers(state, random),
        _ => {
            let subnet = random.random_ratio(1, 3).then(|| SUBNET.to_owned());
            let ipam = subnet.as_ref().map(|subnet| json!({ "Config": [{ "Subnet": subnet }] }));
            let body = json!({ "Name": name, "IPAM": ipam });
            post("/networks/create", Step::CreateNetwork(name, subnet)).json(&body)
        }
    })
}

fn of_volumes(state: &State, random: &mut StdRng) -> Option<Request> {
    let name = pick(&VOLUMES, random);
    Some(match random.random_range(0..7) {
        0 => post("/volumes/create", Step::CreateVolume(name.clone())).json(&json!({ "Name": name })),
        1 | 2 => delete(format!("/volumes/{name}"), Step::RemoveVolume(name)),
        3 => post("/volumes/prune", Meaning::PruneVolumes),
        4 => return of_containers(state, random),
        _ => return None,
    })
}

fn of_images(_: &State, random: &mut StdRng) -> Option<Request> {
    let remote = pick(&TAGS[..2], random);
    let from = pick(&TAGS, random);
    let to = pick(&TAGS, random);
    let image = format!("/images/{REPOSITORY}:{from}");
    Some(match random.random_range(0..13) {
        0 | 1 => post(format!("/images/create?fromImage={REPOSITORY}&tag={remote}"), Meaning::Fetch(remote)),
        2 => Request { body: Body::Image(remote.clone()), ..post("/images/load", Meaning::Fetch(remote)) },
        3 | 4 => post(format!("{image}/tag?repo={REPOSITORY}&tag={to}"), Step::CopyTag { from, to }),
        5..=7 => delete(image, Step::RemoveTag(from)),
        8 | 9 => post("/images/prune", Step::Other),
        10 => Request { body: Body::Context, ..post("/images/create?fromSrc=-&repo=imported", Step::Other) },
        11 => Request { body: Body::Context, ..post("/build?t=built&nocache=1", Step::Other) },
        _ => return None,
    })
}

fn pick(names: &[&str], random: &mut StdRng) -> String {
    names[random.random_range(0..names.len())].to_owned()
}

fn post(path: impl Into<String>, meaning: impl Into<Meaning>) -> Request {
    Request { method: "POST", path: path.into(), body: Body::None, meaning: meaning.into() }
}

fn delete(path: String, meaning: impl Into<Meaning>) -> Request {
    Request { method: "DELETE", ..post(path, meaning) }
}

impl From<Step> for Meaning {
    fn from(step: Step) -> Meaning {
        Meaning::Step(step)
    }
}

impl Request {
    fn json(self, body: &Value) -> Request {
        Request { body: Body::Json(body.to_string()), ..self }
    }

    pub(super) fn send(&self, client: &Client, inputs: &Inputs) -> Option<Answer> {
        let body: &[u8] = match &self.body {
            Body::None => &[],
            Body::Json(text) => text.as_bytes(),
            Body::Image(tag) => &inputs.images[tag].1,
            Body::Context => &inputs.context,
        };
        client.send(self.method, &self.path, body)
    }
}

/// Converts the requests of a round and their responses into steps of the model. Fails if a response is neither a
/// success nor a refusal.
pub(super) fn steps(
    exchanges: &[(Request, Option<Answer>)],
    before: &State,
    inputs: &Inputs,
) -> Result<Vec<(Step, Outcome)>, String> {
    let mut ids = before.ids.clone();
    for (request, answer) in exchanges {
        if let (Meaning::Step(Step::Create(key, _)), Some(answer)) = (&request.meaning, answer) {
            ids.insert(*key, text(&answer.json()["Id"]));
        }
    }
    // If the engine was killed, a prune may have depended on a disconnect that was never saved, so model it as a plain
    // removal.
    let all_answered = exchanges.iter().all(|(_, answer)| answer.is_some());
    let prune_network: fn(String) -> Step =
        if all_answered { Step::PruneNetwork } else { Step::RemoveNetwork };
    let mut all = Vec::new();
    for (request, answer) in exchanges {
        let outcome = outcome(answer.as_ref()).ok_or_else(|| format!("{} failed", request.path))?;
        let is_pruned = |name: &str| answer.as_ref().is_none_or(|it| lists(&it.json(), name));
        let pruned = |names: &[&str], step: fn(String) -> Step| -> Vec<Step> {
            names.iter().filter(|name| is_pruned(name)).map(|name| step((*name).to_owned())).collect()
        };
        let steps = match &request.meaning {
            Meaning::Step(step @ Step::Create(_, container)) if outcome == Outcome::Unknown => {
                container.volume.iter().cloned().map(Step::CreateVolume).chain([step.clone()]).collect()
            }
            Meaning::Step(step) => vec![step.clone()],
            Meaning::ForceRemove(key) => vec![Step::Stop(*key), Step::Remove(*key)],
            Meaning::Fetch(tag) => {
                vec![Step::SetTag { tag: tag.clone(), image: inputs.images[tag].0.clone() }]
            }
            _ if outcome == Outcome::Refused => return Err(format!("{} was refused", request.path)),
            Meaning::PruneContainers => {
                ids.iter().filter(|(_, id)| is_pruned(id)).map(|(key, _)| Step::Remove(*key)).collect()
            }
            Meaning::PruneNetworks => pruned(&NETWORKS, prune_network),
            Meaning::PruneVolumes => pruned(&VOLUMES, Step::RemoveVolume),
        };
        all.extend(steps.into_iter().map(|step| (step, outcome)));
    }
    Ok(all)
}

fn outcome(answer: Option<&Answer>) -> Option<Outcome> {
    let Some(answer) = answer else { return Some(Outcome::Unknown) };
    match answer.status {
        304 | 403 | 404 | 409 => Some(Outcome::Refused),
        400 | 500 if REFUSALS.iter().any(|words| answer.body.contains(words)) => Some(Outcome::Refused),
        _ => answer.is_success().then_some(Outcome::Done),
    }
}

/// Whether the report of a prune has this name or ID.
fn lists(report: &Value, name: &str) -> bool {
    report.as_object().into_iter().flatten().flat_map(|(_, list)| items(list)).any(|item| item == name)
}
