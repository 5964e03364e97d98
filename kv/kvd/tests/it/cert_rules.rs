//! Tests a worker certificate's access under the rules of rmachine's clusters, through etcdctl, the JSON gateway and
//! the peer port.

mod applications;

use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::Method;
use kv_api::etcdserverpb::{RangeRequest, kv_client::KvClient};
use kv_client::{Config, Tls, connect, fetch};
use test_kit::Authority;

use crate::process::{KVD, Layout, Member, eventually, has};

const RULES: &str = include_str!("../../../../machine/machine-core/src/store-rules.json");
const LIMIT: Duration = Duration::from_secs(20);

/// A certificate's files.
struct Identity {
    ca: PathBuf,
    cert: PathBuf,
    key: PathBuf,
}

impl Identity {
    fn issue(authority: &Authority, name: &str, unit: &str) -> Self {
        let (cert, key) = authority.issue(name, unit, "127.0.0.1");
        Self { ca: authority.dir().join("ca.pem"), cert, key }
    }

    /// Runs etcdctl, and returns its output or its error message.
    fn etcdctl(&self, endpoint: &str, command: &str, input: &str) -> Result<String, String> {
        use std::io::Write as _;
        let mut child = Command::new("timeout")
            .args(["20", "etcdctl", "--endpoints", endpoint, "--command-timeout", "10s"])
            .arg("--cacert")
            .arg(&self.ca)
            .arg("--cert")
            .arg(&self.cert)
            .arg("--key")
            .arg(&self.key)
            .args(command.split(' ').map(|word| if word == "''" { "" } else { word }))
            .env("ETCDCTL_API", "3")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("etcdctl starts");
        let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
        let output = child.wait_with_output().expect("etcdctl ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn fetch(&self, method: Method, url: &str, body: &str) -> Result<(u16, String), String> {
        let tls = Tls::from_files(&self.ca, Some(&self.cert), Some(&self.key)).expect("files");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let request = fetch::fetch(method, url, Some(body.to_owned()), Some(&tls), LIMIT);
        runtime.block_on(request).map(|(status, _, body)| (status, body)).map_err(|error| error.to_string())
    }
}

/// Starts a member that uses TLS on all ports and enforces the certificate rules. Also returns a worker's and a
/// manager's identity.
fn start(dir: &Path) -> (Member, Layout, Identity, Identity) {
    start_trusting(dir, "")
}

/// Starts a member that uses TLS and enforces the certificate rules. Besides its own CA, the member trusts the
/// PEM-encoded CAs in `others`.
fn start_trusting(dir: &Path, others: &str) -> (Member, Layout, Identity, Identity) {
    start_with(dir, others, &[])
}

/// Starts a member as [`start_trusting`] does, with more flags.
fn start_with(dir: &Path, others: &str, more: &[&str]) -> (Member, Layout, Identity, Identity) {
    let authority = Authority::new(dir, "ca");
    let own = std::fs::read_to_string(dir.join("ca.pem")).expect("read");
    std::fs::write(dir.join("ca.pem"), own + others).expect("written");
    let worker = Identity::issue(&authority, "m1", "swarm-worker");
    let manager = Identity::issue(&authority, "m2", "swarm-manager");
    let rules = dir.join("rules.json");
    std::fs::write(&rules, RULES).expect("written");
    let mut layout = Layout::new("a", dir);
    for url in [&mut layout.client, &mut layout.peer] {
        *url = url.replace("http://", "https://");
    }
    let text = |path: &Path| path.to_string_lossy().into_owned();
    let mut flags = vec![format!("--client-cert-rules-file={}", text(&rules))];
    flags.extend(more.iter().map(ToString::to_string));
    for side in ["", "peer-"] {
        flags.push(format!("--{side}cert-file={}", text(&manager.cert)));
        flags.push(format!("--{side}key-file={}", text(&manager.key)));
        flags.push(format!("--{side}trusted-ca-file={}", text(&manager.ca)));
    }
    let member = Member::start(KVD, &layout, &flags.iter().map(String::as_str).collect::<Vec<_>>());
    eventually("it serves", Duration::from_secs(30), || {
        manager.etcdctl(&layout.client, "get up?", "").is_ok()
    });
    (member, layout, worker, manager)
}

const FLEET: &str = "may not write `/_coreos.com/fleet/*`";
const JOIN: &str = "may not read `/_coreos.com/fleet/join/*`";
const SECRETS: &str = "may not read `/_rmachine/secrets/*`";
const SECRETS_TOO: &str = "may not write `/_rmachine/secrets/*`";
const CLUSTER: &str = "may not administer the cluster";

/// Each case's command, its standard input, and the rule that denies it. An empty rule means that it is allowed.
const TABLE: &[(&str, &str, &str)] = &[
    // What units and users do on any machine.
    ("put /services/web/1 up", "", ""),
    ("get /services/ --prefix", "", ""),
    ("del /services/web/1 --prev-kv", "", ""),
    ("lock /services/lock true", "", ""),
    ("txn", "\nput /services/web/2 up\n\n\n", ""),
    ("lease list", "", ""),
    ("member list", "", ""),
    ("endpoint status", "", ""),
    ("alarm list", "", ""),
    // Requests that the machine's own daemon makes.
    ("put /_coreos.com/fleet/machine/m1 x", "", ""),
    ("put /_coreos.com/fleet/state/m1/a.service x", "", ""),
    ("del /_coreos.com/fleet/state/m1/ --prefix", "", ""),
    ("get /_coreos.com/fleet/machine/ /_coreos.com/fleet/unit0", "", ""),
    // Keys that belong to other machines or to the scheduler.
    ("put /_coreos.com/fleet/unit/a.service x", "", FLEET),
    ("put /_coreos.com/fleet/global/a.service x", "", FLEET),
    ("put /_coreos.com/fleet/machine/m2 x", "", FLEET),
    ("put /_coreos.com/fleet/state/m10/a.service x", "", FLEET),
    ("put /_coreos.com/fleet/schedule/m1/a.service x", "", FLEET),
    ("put /_coreos.com/fleet/setting/m1/removed x", "", FLEET),
    ("put /_coreos.com/fleet/join/token/manager x", "", FLEET),
    ("del /_coreos.com/fleet/ --prefix", "", FLEET),
    ("del '' --from-key", "", FLEET),
    ("elect /_coreos.com/fleet/scheduler m1", "", FLEET),
    ("lock /_coreos.com/fleet/scheduler true", "", FLEET),
    ("txn", "\nget a\n\nput /_coreos.com/fleet/schedule/m1/a.service x\n\n", FLEET),
    // What only managers may read.
    ("get /_coreos.com/fleet/join/token/manager", "", JOIN),
    ("get /_coreos.com/fleet/ --prefix", "", JOIN),
    ("get '' --from-key --keys-only", "", JOIN),
    ("get /_rmachine/secrets/a", "", SECRETS),
    ("put /_rmachine/secrets/a x", "", SECRETS_TOO),
    ("txn", "value(\"/_rmachine/secrets/a\") = \"x\"\n\nput b x\n\n\n", SECRETS),
    ("watch /_rmachine/secrets/ --prefix", "", SECRETS),
    ("watch / 0", "", JOIN),
    // What concerns the whole cluster.
    ("compaction 1", "", CLUSTER),
    ("member add b --peer-urls=http://127.0.0.1:1", "", CLUSTER),
    ("member remove 1", "", CLUSTER),
    ("member update 1 --peer-urls=http://127.0.0.1:1", "", CLUSTER),
    ("member promote 1", "", CLUSTER),
    ("move-leader 1", "", CLUSTER),
    ("snapshot save SNAPSHOT", "", CLUSTER),
    ("defrag", "", CLUSTER),
    ("endpoint hashkv", "", CLUSTER),
    ("user add eve --no-password", "", CLUSTER),
    ("user list", "", CLUSTER),
    ("role add all", "", CLUSTER),
    ("role grant-permission all readwrite a", "", CLUSTER),
    ("auth enable", "", CLUSTER),
];

#[test]
fn a_workers_certificate_opens_its_own_part_and_what_is_everybodys() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (_member, layout, worker, manager) = start(dir.path());
    let mut wrong = Vec::new();
    for (command, input, rule) in TABLE {
        let command = command.replace("SNAPSHOT", &dir.path().join("snapshot").to_string_lossy());
        let outcome = worker.etcdctl(&layout.client, &command, input);
        let is_so = match &outcome {
            Ok(_) => rule.is_empty(),
            Err(why) => !rule.is_empty() && why.contains("permission denied") && why.contains(rule),
        };
        if !is_so {
            wrong.push(format!("{command} {input:?}: {outcome:?}, not {rule:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // Access to a lease depends on the keys that are attached to it.
    let lease = |who: &Identity, key: &str| {
        let granted = who.etcdctl(&layout.client, "lease grant 600", "").expect("granted");
        let id = granted.split(' ').nth(1).expect("lease ID granted").to_owned();
        who.etcdctl(&layout.client, &format!("put {key} x --lease={id}"), "").expect("written");
        id
    };
    let own = lease(&worker, "/_coreos.com/fleet/machine/m1");
    let others = lease(&manager, "/_coreos.com/fleet/machine/m2");
    for (id, allowed) in [(&own, true), (&others, false)] {
        for command in [format!("lease keep-alive --once {id}"), format!("lease revoke {id}")] {
            let outcome = worker.etcdctl(&layout.client, &command, "");
            let refused = outcome.as_ref().is_err_and(|why| why.contains(FLEET));
            assert_eq!((outcome.is_ok(), refused), (allowed, !allowed), "{command}: {outcome:?}");
        }
    }
    // A manager is restricted by none of this.
    for command in ["get '' --from-key", "put /_coreos.com/fleet/schedule/m1/a.service x", "compaction 2"] {
        manager.etcdctl(&layout.client, command, "").unwrap_or_else(|why| panic!("{command}: {why}"));
    }
}

#[test]
fn json_and_the_members_port_are_no_way_around_the_rules() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let (_member, layout, worker, manager) = start(dir.path());
    let key = |name: &str| STANDARD.encode(name);
    let token = key("/_coreos.com/fleet/join/token/manager");
    let scheduler = key("/_coreos.com/fleet/scheduler");
    let put = format!(r#"{{"requestPut": {{"key": "{token}", "value": ""}}}}"#);
    for (path, body, rule) in [
        ("/v3/kv/range", format!(r#"{{"key": "{token}"}}"#), JOIN),
        ("/v3/kv/txn", format!(r#"{{"success": [{{"requestTxn": {{"failure": [{put}]}}}}]}}"#), FLEET),
        ("/v3/lock/lock", format!(r#"{{"name": "{scheduler}"}}"#), FLEET),
        ("/v3/election/campaign", format!(r#"{{"name": "{scheduler}", "value": ""}}"#), FLEET),
        ("/v3/maintenance/snapshot", "{}".to_owned(), CLUSTER),
        ("/v3/maintenance/alarm", r#"{"action": "ACTIVATE", "alarm": "NOSPACE"}"#.to_owned(), CLUSTER),
        ("/v3/maintenance/hash", "{}".to_owned(), CLUSTER),
        ("/v3/maintenance/downgrade", "{}".to_owned(), CLUSTER),
        ("/v2/members", r#"{"peerURLs": ["http://127.0.0.1:1"]}"#.to_owned(), CLUSTER),
    ] {
        let (status, text) =
            worker.fetch(Method::POST, &format!("{}{path}", layout.client), &body).expect("answered");
        assert!(status == 403 && text.contains(rule), "{path} {body}: {status} {text}");
    }
    let range = format!(r#"{{"key": "{}"}}"#, key("/services/web"));
    let (status, text) =
        worker.fetch(Method::POST, &format!("{}/v3/kv/range", layout.client), &range).expect("answered");
    assert_eq!(status, 200, "{text}");

    let members = format!("{}/members", layout.peer);
    assert_eq!(manager.fetch(Method::GET, &members, "").map(|(status, _)| status), Ok(200));
    assert!(worker.fetch(Method::GET, &members, "").is_err(), "a worker passes for a member");
}

#[test]
fn once_all_keys_are_closed_workers_write_only_their_own_and_the_open_ones() {
    let dir = tempfile::tempdir().expect("a directory");
    if !has("etcdctl") {
        return;
    }
    let (_member, layout, worker, manager) = start(dir.path());
    let run = |who: &Identity, command: &str| who.etcdctl(&layout.client, command, "");
    for key in ["open//services/", "closed//services/db/"] {
        run(&manager, &format!("put /_rmachine/{key} ''")).expect(key);
    }
    run(&worker, "put /config/a 1").expect("open so far");
    run(&manager, "put /_rmachine/closed/ ''").expect("all keys are closed");
    for command in ["put /services/web 1", "get /config/a", "put /_coreos.com/fleet/state/m1/a x"] {
        run(&worker, command).expect(command);
    }
    for (command, reason) in [
        ("put /config/a 2", "--worker-prefix"),
        ("del /config/a", "--worker-prefix"),
        ("put /services0 1", "--worker-prefix"),
        ("put /services/db/a 1", "closed prefix"),
        ("put /_rmachine/open//config/ ''", "may not"),
    ] {
        let error = run(&worker, command).expect_err(command);
        assert!(error.contains(reason), "{command}: {error}");
    }
    let put_v2 = |key| worker.fetch(Method::PUT, &format!("{}/v2/keys/{key}?value=1", layout.client), "");
    assert_eq!(put_v2("services/web").expect("answered").0, 201);
    assert!(put_v2("config/a").expect("answered").1.contains("--worker-prefix"));
    run(&manager, "put /config/a 3").expect("a manager is not restricted");
}

#[test]
fn the_rules_and_closed_prefixes_cover_both_apis() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let readers = Authority::new(dir.path(), "readers");
    let reader = Identity::issue(&readers, "prometheus", "read-only");
    let root = std::fs::read_to_string(dir.path().join("ca.pem")).expect("read");
    let (_member, layout, worker, manager) = start_trusting(dir.path(), &root);
    worker.etcdctl(&layout.client, "put /apps/db/leader w", "").expect("open so far");
    manager.etcdctl(&layout.client, "put /_rmachine/closed//apps/db/ ''", "").expect("closed");
    let closed = "may not use the closed prefix `/apps/db/`";
    for (who, command) in [
        (&worker, "put /apps/db/leader w"),
        (&worker, "del /apps --prefix"),
        (&reader, "get /apps/db/leader"),
    ] {
        let error = who.etcdctl(&layout.client, command, "").expect_err(command);
        assert!(error.contains(closed), "{command}: {error}");
    }
    for kind in ["unit", "global", "previous", "update/rollout"] {
        let command = format!("get /_coreos.com/fleet/{kind}/a.service");
        let error = reader.etcdctl(&layout.client, &command, "").expect_err("units may hold passwords");
        assert!(error.contains("may not read"), "{command}: {error}");
    }
    worker.etcdctl(&layout.client, "put /apps/db2 w", "").expect("beside the prefix");

    for (who, method, path, rule) in [
        (&manager, Method::PUT, "/v2/keys/_rmachine/secrets/a?value=1", ""),
        (&worker, Method::PUT, "/v2/keys/services/web?value=1", ""),
        (&worker, Method::GET, "/v2/keys/", ""),
        (&reader, Method::GET, "/v2/keys/services?recursive=true", ""),
        (&reader, Method::GET, "/v2/members", ""),
        (&reader, Method::PUT, "/v2/keys/services/web?value=2", "may not write `*`"),
        (&reader, Method::GET, "/new", "may not write `*`"),
        (&reader, Method::PUT, "/v2/auth/users/root", CLUSTER),
        (&worker, Method::PUT, "/v2/auth/enable", CLUSTER),
        (&worker, Method::GET, "/v2/keys/%5Frmachine/secrets/a", SECRETS),
        (&worker, Method::GET, "/v2/keys/_rmachine/secrets", "may not read"),
        (&worker, Method::GET, "/v2/keys/apps?recursive=true", closed),
        (&worker, Method::DELETE, "/v2/keys/_coreos.com?recursive=true", FLEET),
    ] {
        let (status, text) = who.fetch(method, &format!("{}{path}", layout.client), "").expect("answered");
        let holds = if rule.is_empty() { status < 300 } else { status == 403 && text.contains(rule) };
        assert!(holds, "{path}: {status} {text}");
    }
}

#[test]
fn a_worker_at_a_members_address_does_not_pass_for_the_store() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let authority = Authority::new(dir.path(), "ca");
    let worker = Identity::issue(&authority, "m1", "swarm-worker");
    let manager = Identity::issue(&authority, "m2", "swarm-manager");
    let mut layout = Layout::new("a", dir.path());
    layout.client = layout.client.replace("http://", "https://");
    let cert = format!("--cert-file={}", worker.cert.display());
    let key = format!("--key-file={}", worker.key.display());
    let _member = Member::start(KVD, &layout, &[&cert, &key]);
    let version = format!("{}/version", layout.client);
    eventually("it serves", LIMIT, || manager.fetch(Method::GET, &version, "").is_ok());

    let tls = Tls::from_files(&manager.ca, None, None).expect("files");
    let config = Config { connect_timeout: LIMIT, ..Config::new([layout.client.as_str()]).with_tls(tls) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let stream = connect::stream_to_member(&layout.client, &config).await.expect("a URL");
        let refusal = stream.err().expect("a refusal").to_string();
        assert_eq!(refusal, "a worker answers at this address, not a member of the store");
        let mut client = KvClient::new(connect::channel(&layout.client, &config).expect("a URL"));
        let refusal = client.range(RangeRequest::default()).await.expect_err("a refusal");
        assert!(format!("{refusal:?}").contains("a worker answers"), "{refusal:?}");
    });
}
