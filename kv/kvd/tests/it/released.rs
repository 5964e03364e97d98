//! Tests that data written by earlier releases opens completely. `tests/released/` has a directory for each release's
//! commit, with archives and their expected contents. The archives never change.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use kv_client::{Client, Config, ErrorKind, EventType, KeyValue, WatchOptions, fetch::fetch, pb};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::{
    process::{KVD, Layout, Member, eventually},
    sandbox::{alone, block_on, run},
};

const RELEASES: [&str; 5] = ["099d3b7", "8b7df3c8", "b5a5d753", "25b80520", "2ee22a2e"];
const LIMIT: Duration = Duration::from_secs(30);

/// Calls `check` once for each release, with the relative path of that release's archive `name`: `RELEASE/NAME`.
fn of_each_release(name: &'static str, check: fn(&str)) {
    alone(move || RELEASES.iter().for_each(|release| check(&format!("{release}/{name}"))));
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}

fn expected(name: &str) -> Value {
    let text = std::fs::read(file(&format!("{name}.expected.json"))).expect("beside the archive");
    serde_json::from_slice(&text).expect("JSON")
}

/// Unpacks an archive into a temporary directory.
fn unpack(name: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("temporary directory");
    let archive = file(&format!("{name}.tar.zst"));
    let to = dir.path().to_string_lossy().into_owned();
    assert!(run("tar", &["--zstd", "-xpf", &archive.to_string_lossy(), "-C", &to]), "{name} is unpacked");
    dir
}

/// Returns the layout that a member had when its data was archived. The original ports are free because the test has
/// its own network namespace.
fn layout(name: &str, ports: [u16; 2], data: PathBuf) -> Layout {
    let [client, peer] = ports.map(|port| format!("http://127.0.0.1:{port}"));
    Layout { name: name.to_owned(), client, peer, data }
}

fn first(data: PathBuf) -> Layout {
    layout("n1", [2379, 2380], data)
}

const ALONE: [&str; 5] = [
    "--initial-cluster=n1=http://127.0.0.1:2380",
    "--initial-cluster-token=released",
    "--enable-v2=true",
    "--auto-compaction-retention=0",
    "--log-level=error",
];

fn client(url: &str) -> Client {
    let mut config = Config::new([url]);
    config.request_timeout = LIMIT;
    Client::new(config).expect("a plain URL")
}

/// Formats bytes as in the files of expected contents.
fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() < 250 => text.to_owned(),
        _ => format!("{} bytes, sha256 {}", bytes.len(), hex::encode(Sha256::digest(bytes))),
    }
}

fn hex(lease: i64) -> String {
    format!("{lease:x}")
}

async fn pairs(client: &Client, revision: i64) -> (i64, Vec<KeyValue>) {
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), revision, ..Default::default() };
    let reply = client.range(all).await.expect("read");
    (reply.header.unwrap_or_default().revision, reply.kvs)
}

async fn leases(client: &Client) -> Value {
    let mut service = pb::lease_client::LeaseClient::new(client.channel());
    let listed = service.lease_leases(pb::LeaseLeasesRequest {}).await.expect("listed").into_inner().leases;
    let mut leases = Map::new();
    for id in listed.into_iter().map(|lease| lease.id) {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let lease = service.lease_time_to_live(request).await.expect("there").into_inner();
        let mut keys: Vec<String> = lease.keys.iter().map(|key| text(key)).collect();
        keys.sort();
        leases.insert(hex(id), json!({ "alive": lease.ttl > 0, "granted": lease.granted_ttl, "keys": keys }));
    }
    leases.into()
}

async fn history(client: &Client, from: i64, to: i64) -> Value {
    let mut watch = client.watch(WatchOptions::prefix("").from_revision(from)).await.expect("watched");
    let mut events: Vec<(i64, &str, String, String)> = Vec::new();
    while events.last().is_none_or(|(revision, ..)| *revision < to) {
        let watched = tokio::time::timeout(LIMIT, watch.next()).await.expect("in time").expect("goes on");
        events.extend(watched.events.into_iter().map(|event| {
            let kind = if event.r#type() == EventType::Put { "PUT" } else { "DELETE" };
            let pair = event.kv.unwrap_or_default();
            (pair.mod_revision, kind, text(&pair.key), text(&pair.value))
        }));
    }
    json!(events)
}

/// Adds a v2 node and all its descendants to `found`, keyed by path.
fn nodes(node: &Value, found: &mut Map<String, Value>) {
    let mut seen = json!({ "expires": node.get("expiration").is_some() });
    for name in ["dir", "value", "createdIndex", "modifiedIndex"] {
        if let Some(value) = node.get(name) {
            seen[name] = value.clone();
        }
    }
    found.insert(node["key"].as_str().unwrap_or("/").to_owned(), seen);
    node["nodes"].as_array().into_iter().flatten().for_each(|node| nodes(node, found));
}

async fn v2(url: &str) -> Value {
    let mut found = Map::new();
    for below in ["/", "/_hidden"] {
        let requested = format!("{url}/v2/keys{below}?recursive=true");
        let (_, _, text) = fetch(http::Method::GET, &requested, None, None, LIMIT).await.expect("answered");
        let answer: Value = serde_json::from_str(&text).expect("JSON");
        nodes(&answer["node"], &mut found);
    }
    found.into()
}

async fn members(client: &Client) -> Value {
    let mut service = pb::cluster_client::ClusterClient::new(client.channel());
    let reply = service.member_list(pb::MemberListRequest { linearizable: true }).await.expect("listed");
    let reply = reply.into_inner();
    let members = reply.members.into_iter().map(|member| {
        let pb::Member { id, name, peer_ur_ls, client_ur_ls, .. } = member;
        (name, json!({ "id": id.to_string(), "peers": peer_ur_ls, "clients": client_ur_ls }))
    });
    let cluster = reply.header.unwrap_or_default().cluster_id.to_string();
    json!({ "cluster": cluster, "members": members.collect::<Map<_, _>>() })
}

fn keys(pairs: Vec<KeyValue>) -> Value {
    let seen = pairs.into_iter().map(|pair| {
        let KeyValue { key, value, create_revision, mod_revision, version, lease } = pair;
        let seen = json!({
            "create": create_revision, "mod": mod_revision, "version": version,
            "lease": hex(lease), "value": text(&value),
        });
        (text(&key), seen)
    });
    seen.collect::<Map<_, _>>().into()
}

/// Reads the member's current contents, in the same JSON form as the expected contents `wanted`.
async fn look(url: &str, look: &Value, wanted: &Value) -> Value {
    let client = client(url);
    let (revision, now) = pairs(&client, 0).await;
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(client.channel());
    let alarms = maintenance.alarm(pb::AlarmRequest::default()).await.expect("listed").into_inner().alarms;
    let alarms: Vec<String> = alarms.iter().map(|alarm| format!("{alarm:?}")).collect();
    let mut seen =
        json!({ "alarms": alarms, "keys": keys(now), "revision": revision, "leases": leases(&client).await });
    if let Some(from) = look["history_from"].as_i64() {
        let mut at = Map::new();
        for then in look["revisions"].as_array().into_iter().flatten().filter_map(Value::as_i64) {
            let (_, pairs) = pairs(&client, then).await;
            let values = pairs.iter().map(|pair| (text(&pair.key), json!(text(&pair.value))));
            at.insert(then.to_string(), values.collect::<Map<_, _>>().into());
        }
        let early = pb::RangeRequest { key: "a".into(), revision: 1, ..Default::default() };
        let compacted = client.range(early).await.err().and_then(|error| error.kind());
        seen["compacted"] = json!(compacted == Some(ErrorKind::Compacted));
        seen["at"] = at.into();
        seen["history"] = history(&client, from, revision).await;
        seen["v2"] = v2(url).await;
    }
    if wanted.get("members").is_some() {
        seen["members"] = members(&client).await;
    }
    seen
}

/// Compares field by field, so that a failure names what differs.
fn compare(archive: &str, found: &Value, wanted: &Value) {
    for (field, wanted) in wanted.as_object().expect("fields") {
        let found = &found[field];
        if let (Some(wanted), Some(found)) = (wanted.as_object(), found.as_object()) {
            for (name, wanted) in wanted {
                assert_eq!(found.get(name), Some(wanted), "{archive}: {field} of {name}");
            }
            assert_eq!(found.len(), wanted.len(), "{archive}: {field}");
        } else {
            assert_eq!(found, wanted, "{archive}: {field}");
        }
    }
}

/// Checks that the store continues from `revision`, including after another restart.
fn goes_on(member: &mut Member, revision: i64) {
    for next in 1..=2 {
        let put = async { client(&member.client).put("/after", "the release").await.expect("written") };
        assert_eq!(block_on(put), revision + next);
        member.restart();
        serves(member);
    }
}

fn serves(member: &Member) {
    let url = member.client.clone();
    eventually("it serves", LIMIT, || {
        let answer = block_on(async { client(&url).get("anything").await });
        answer.map_or_else(|error| error.kind() == Some(ErrorKind::UserEmpty), |_| true)
    });
}

fn opens_whole(archive: &str, layout: &Layout, more: &[&str]) {
    let all = expected(archive);
    let mut member = Member::start(KVD, layout, &[&ALONE[..], more].concat());
    serves(&member);
    let found = block_on(look(&member.client, &all["look"], &all["seen"]));
    compare(archive, &found, &all["seen"]);
    goes_on(&mut member, all["seen"]["revision"].as_i64().expect("a number"));
}

#[test]
fn a_member_that_was_stopped_opens_whole() {
    of_each_release("kv-stopped", |archive| {
        let dir = unpack(archive);
        opens_whole(archive, &first(dir.path().join("data")), &["--quota-backend-bytes=268435456"]);
    });
}

#[test]
fn a_snapshot_opens_whole() {
    of_each_release("kv-snapshot", |archive| {
        let dir = unpack(archive);
        let saved = format!("--initial-snapshot={}", dir.path().join("snapshot.db").display());
        opens_whole(archive, &first(dir.path().join("new")), &[&saved]);
    });
}

#[test]
fn a_member_that_was_killed_has_all_that_it_acknowledged() {
    of_each_release("kv-killed", |archive| {
        let dir = unpack(archive);
        let all = expected(archive);
        let member = Member::start(KVD, &first(dir.path().join("data")), &ALONE);
        serves(&member);
        let found = block_on(look(&member.client, &Value::Null, &all["before"]));
        for (key, wanted) in all["before"]["keys"].as_object().expect("keys") {
            assert_eq!(&found["keys"][key], wanted, "{key}");
        }
        assert_eq!(
            (&found["leases"], &found["alarms"]),
            (&all["before"]["leases"], &all["before"]["alarms"])
        );
        let mut loads = BTreeMap::<String, Vec<String>>::new();
        for (key, pair) in found["keys"].as_object().expect("keys") {
            if let Some((writer, number)) = key.strip_prefix("load/").and_then(|rest| rest.split_once('/')) {
                let begins = format!("{writer}:{}:", number.parse::<usize>().expect("a number"));
                let value = pair["value"].as_str().unwrap_or_default();
                assert!(value.starts_with(&begins), "{key}: {value}");
                loads.entry(writer.to_owned()).or_default().push(number.to_owned());
            }
        }
        let acknowledged = all["acknowledged"].as_array().expect("a number for each writer");
        assert_eq!(loads.len(), acknowledged.len());
        for (numbers, acknowledged) in loads.values().zip(acknowledged) {
            let more = numbers.len() as i64 - acknowledged.as_i64().expect("a number");
            assert!((0..=1).contains(&more), "{} writes, {acknowledged} acknowledged", numbers.len());
            let number = |text: &String| text.parse::<usize>().expect("a number");
            assert_eq!(number(&numbers[numbers.len() - 1]) - number(&numbers[0]), numbers.len() - 1, "a gap");
        }
    });
}

#[test]
fn a_cluster_opens_whole() {
    of_each_release("kv-cluster", |archive| {
        let dir = unpack(archive);
        let all = expected(archive);
        let ports = [("n1", [2379, 2380]), ("n2", [22379, 22380]), ("n3", [32379, 32380])];
        let layouts = ports.map(|(name, ports)| layout(name, ports, dir.path().join(name)));
        let cluster: Vec<String> =
            layouts.iter().map(|layout| format!("{}={}", layout.name, layout.peer)).collect();
        let cluster = format!("--initial-cluster={}", cluster.join(","));
        let more = [&[cluster.as_str()][..], &ALONE[1..]].concat();
        let members: Vec<Member> = layouts.iter().map(|layout| Member::start(KVD, layout, &more)).collect();
        for member in &members {
            serves(member);
            let found = block_on(look(&member.client, &all["look"], &all["seen"]));
            compare(archive, &found, &all["seen"]);
        }
    });
}

/// Logs in and returns the client, or `None` if the login is rejected.
async fn log_in(url: &str, login: &str) -> Option<Client> {
    let (user, password) = login.split_once(':').expect("NAME:PASSWORD");
    let token = client(url).log_in(user, password).await.ok()?;
    let mut config = Config::new([url]);
    config.token = Some(token);
    Some(Client::new(config).expect("a plain URL"))
}

async fn users_see_what_they_saw(url: &str, all: &Value) {
    let anonymous = client(url).get("team/1").await.expect_err("reads need a login");
    assert_eq!(anonymous.kind(), Some(ErrorKind::UserEmpty));
    let root = log_in(url, all["login"].as_str().expect("a login")).await.expect("root logs in");
    let (revision, now) = pairs(&root, 0).await;
    let store = json!({ "keys": keys(now), "revision": revision });
    for field in ["keys", "revision"] {
        assert_eq!(store[field], all["seen"]["store"][field], "{field}");
    }
    let access = &all["seen"]["access"];
    for (login, good) in access["logins"].as_object().expect("logins") {
        assert_eq!(json!(log_in(url, login).await.is_some()), *good, "{login}");
    }
    for one in all["tries"].as_array().expect("tries") {
        let [login, verb, key] = [0, 1, 2].map(|at| one[at].as_str().expect("a word"));
        let user = log_in(url, login).await.expect("logs in");
        let done = match verb {
            "put" => user.put(key.to_owned(), "tried").await.is_ok(),
            _ => user.get(key.to_owned()).await.is_ok(),
        };
        assert_eq!(json!(done), access["tries"][format!("{login} {verb} {key}")], "{login} {verb} {key}");
    }
}

#[test]
fn users_and_roles_open_whole() {
    of_each_release("kv-auth", |archive| {
        let dir = unpack(archive);
        let all = expected(archive);
        let member = Member::start(KVD, &first(dir.path().join("data")), &ALONE);
        serves(&member);
        block_on(users_see_what_they_saw(&member.client, &all));
    });
}
