//! Reads the state of an idle engine, and compares the objects that it lists with what exists in the kernel and on
//! disk.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::client::{Client, items, text};
use super::model::{Container, State};
use super::requests::{REPOSITORY, SUBNET};
use crate::engine::Engine;

/// The names, subnets and addresses seen so far, to detect any that were allocated twice.
#[derive(Default)]
struct Taken {
    values: BTreeSet<String>,
}

impl Taken {
    fn take(&mut self, kind: &str, value: &Value) -> Result<(), String> {
        ensure(
            self.values.insert(format!("{kind} {value}")),
            format!("the {kind} {value} was given out twice"),
        )
    }
}

/// Reads the engine's state. Fails if a resource was allocated twice, or is missing although it is in use.
pub(super) fn state(engine: &Engine) -> Result<State, String> {
    let client = Client::of(engine);
    let mut state = State::default();
    let mut taken = Taken::default();
    let mut network_ids = BTreeMap::new();
    for network in items(&client.must("GET", "/networks")).filter(|it| it["Driver"] == "bridge") {
        let subnet = &network["IPAM"]["Config"][0]["Subnet"];
        taken.take("subnet", subnet)?;
        taken.take("network name", &network["Name"])?;
        state.objects.networks.insert(text(&network["Name"]), (subnet == SUBNET).then(|| text(subnet)));
        network_ids.insert(text(&network["Name"]), text(&network["Id"]));
    }
    for volume in items(&client.must("GET", "/volumes")["Volumes"]) {
        let directory = inside(engine, Path::new(&text(&volume["Mountpoint"])));
        ensure(directory.is_dir(), format!("{} is gone", directory.display()))?;
        state.objects.volumes.insert(text(&volume["Name"]));
    }
    let images = client.must("GET", "/images/json?all=1");
    for image in items(&images) {
        let tags = items(&image["RepoTags"])
            .filter_map(|it| it.as_str()?.strip_prefix(REPOSITORY)?.strip_prefix(':'));
        state.objects.tags.extend(tags.map(|tag| (tag.to_owned(), text(&image["Id"]))));
    }
    for id in items(&client.must("GET", "/containers/json?all=1")).map(|it| text(&it["Id"])) {
        let shown = client.must("GET", &format!("/containers/{id}/json"));
        let container = container_of(&shown);
        taken.take("container name", &shown["Name"])?;
        ensure(items(&images).any(|it| it["Id"] == shown["Image"]), format!("the image of {id} is gone"))?;
        if container.running {
            check_endpoints(&container, &shown, &network_ids, &mut taken)?;
        }
        let key = text(&shown["Config"]["Labels"]["key"]).parse().map_err(|_| format!("{id} is not ours"))?;
        state.objects.containers.insert(key, container);
        state.ids.insert(key, id);
    }
    // An engine that starts without containers makes its bridges when the first request needs them.
    if state.objects.containers.values().any(|it| it.running) {
        check_bridges(engine, &network_ids)?;
    }
    state.objects.fault().map_or(Ok(state), |fault| Err(fault.into()))
}

fn container_of(shown: &Value) -> Container {
    let networks = shown["NetworkSettings"]["Networks"].as_object().into_iter().flatten();
    Container {
        name: text(&shown["Name"]).replace('/', ""),
        image: text(&shown["Image"]),
        running: shown["State"]["Running"] == true,
        networks: networks.map(|(name, _)| name.clone()).collect(),
        volume: shown["Mounts"][0]["Name"].as_str().map(str::to_owned),
        publishes: shown["HostConfig"]["PortBindings"]["80/tcp"].is_array(),
    }
}

fn check_endpoints(
    container: &Container,
    shown: &Value,
    network_ids: &BTreeMap<String, String>,
    taken: &mut Taken,
) -> Result<(), String> {
    let name = &container.name;
    let settings = &shown["NetworkSettings"];
    for network in &container.networks {
        let endpoint = &settings["Networks"][network];
        let is_listed = network_ids.get(network) == Some(&text(&endpoint["NetworkID"]));
        ensure(is_listed, format!("the network {network} of {name} is gone"))?;
        taken.take("address", &endpoint["IPAddress"])?;
    }
    let present = interfaces(&shown["State"]["Pid"], "eth");
    ensure(present.len() == container.networks.len(), format!("{name} has {present:?} for {settings}"))?;
    let wants_port = container.publishes && !container.networks.is_empty();
    ensure(
        settings["Ports"]["80/tcp"][0].is_object() == wants_port,
        format!("{name} has wrong ports: {settings}"),
    )
}

fn check_bridges(engine: &Engine, network_ids: &BTreeMap<String, String>) -> Result<(), String> {
    let own = network_ids.iter().filter(|(name, _)| *name != "bridge");
    let wanted: BTreeSet<String> = own.map(|(_, id)| format!("br-{}", &id[..12])).collect();
    let present = interfaces(engine.pid(), "br-");
    ensure(present == wanted, format!("the bridges are {present:?}, not {wanted:?}"))?;
    let rules = engine.inside("nft").args(["list", "ruleset"]).output().expect("nft runs").stdout;
    let rules = String::from_utf8_lossy(&rules);
    let guarded: BTreeSet<String> =
        rules.split('"').filter(|it| it.starts_with("br-")).map(str::to_owned).collect();
    ensure(guarded == wanted, format!("the firewall has {guarded:?}, not {wanted:?}"))
}

/// Lists the files in which the engine stores its objects.
pub(super) fn stored(engine: &Engine) -> BTreeSet<String> {
    let data =
        ["containers", "network", "volumes", "image/rw", "image/images", "image/layers", "image/blobs"];
    let data = data.map(|name| inside(engine, &engine.data_root().join(name)));
    let mut all = BTreeSet::new();
    for directory in data.into_iter().chain(["netns", "shim"].map(|name| engine.in_exec_root(name))) {
        let kind = directory.file_name().unwrap_or_default().to_string_lossy();
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        all.extend(entries.map(|entry| format!("{kind}/{}", entry.file_name().to_string_lossy())));
    }
    all
}

pub(super) fn check_nothing_is_left(engine: &Engine, clean: &BTreeSet<String>) -> Result<(), String> {
    let mut left = &stored(engine) ^ clean;
    left.extend(["br-", "veth"].into_iter().flat_map(|prefix| interfaces(engine.pid(), prefix)));
    let sockets = fs::read_to_string(format!("/proc/{}/net/tcp", engine.pid())).expect("the engine runs");
    left.extend(sockets.contains(&format!(":{:04X} ", 8080)).then(|| "port 8080".to_owned()));
    ensure(left.is_empty(), format!("left, or gone: {left:?}"))
}

/// Lists the interfaces with this prefix in a process's network namespace.
fn interfaces(pid: impl Display, prefix: &str) -> BTreeSet<String> {
    let table = fs::read_to_string(format!("/proc/{pid}/net/dev")).unwrap_or_default();
    let names = table.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    names.filter(|name| name.starts_with(prefix)).map(str::to_owned).collect()
}

/// Returns a path through which the test can reach `path` in the engine's mount namespace.
fn inside(engine: &Engine, path: &Path) -> PathBuf {
    format!("/proc/{}/root{}", engine.pid(), path.display()).into()
}

fn ensure(holds: bool, problem: String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem) }
}
