//! Tests which commands a cluster refuses, and that a refused command changes nothing. The machines are only records,
//! and this process plays their kv members. The system tests use real machines.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use machine_core::cluster::Cluster;
use machine_driver_qemu::{FLEET_PORT, KV_PORT, Network, QemuConfig};
use machine_types::{CONFIG_VERSION, HostOptions, MachineName, Progress, Record};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::server::{Request, serve};
use crate::{Workstation, read};

/// The shared member list of one store, by id.
type Members = Arc<Mutex<BTreeMap<u64, Member>>>;

#[derive(Clone)]
struct Member {
    name: String,
    url: String,
    serves: bool,
    /// An outdated leader that this member reports instead of the real leader.
    stale_leader: Option<u64>,
    /// The number of requests that this mock member has refused for lack of a leader. A real member would have kept
    /// those requests waiting.
    held_requests: u32,
    /// Whether this member's fleet API delays its responses until some member has counted a request in `held_requests`.
    is_slow: bool,
    /// The problems that this member's fleetd and kv report.
    problems: Vec<Value>,
    errors: Vec<&'static str>,
    is_learner: bool,
}

struct Demo {
    here: Workstation,
    members: Members,
    /// When the members' certificates were issued.
    issued: time::OffsetDateTime,
}

impl Demo {
    /// Creates a cluster named `demo` with these machines. A name that ends in `!`, such as `b!`, is a member that does
    /// not serve.
    fn new(machines: &[&str]) -> Self {
        Self::with_certificates_of(machines, time::OffsetDateTime::now_utc())
    }

    fn with_certificates_of(machines: &[&str], issued: time::OffsetDateTime) -> Self {
        let here = Workstation::new();
        here.ok(&["cluster", "create", "demo"]);
        let demo = Self { here, members: Members::default(), issued };
        let mut cluster = demo.record();
        for machine in machines {
            demo.add(&mut cluster, machine);
        }
        demo.save(&cluster);
        demo
    }

    fn dir(&self) -> PathBuf {
        self.here.store().join("clusters/demo")
    }

    fn record(&self) -> Cluster {
        serde_json::from_str(&read(&self.dir().join("cluster.json"))).expect("a cluster")
    }

    fn save(&self, cluster: &Cluster) {
        let text = serde_json::to_string_pretty(cluster).expect("JSON");
        std::fs::write(self.dir().join("cluster.json"), text).expect("written");
    }

    fn add(&self, cluster: &mut Cluster, machine: &str) {
        let (text, serves) = machine.strip_suffix('!').map_or((machine, true), |name| (name, false));
        let name: MachineName = text.parse().expect("a name");
        let id = Uuid::new_v4();
        cluster.admit(&name, &[]).expect("room");
        let kept = cluster.members.get_mut(&name).expect("it was admitted");
        kept.complete = true;
        kept.founder = true;
        kept.machine = Some(id);
        let number = u64::from(kept.address.octets()[3]);
        let member = Member {
            name: text.into(),
            url: kept.peer_url(),
            serves,
            stale_leader: None,
            held_requests: 0,
            is_slow: false,
            problems: Vec::new(),
            errors: Vec::new(),
            is_learner: false,
        };
        self.members.lock().expect("whole").insert(number, member);
        // A member that does not serve gets port 1, on which nothing listens.
        let port = if serves { self.serve(number) } else { 1 };
        let mut config = QemuConfig::new(text, id, "none");
        config.network = Network::Cluster;
        config.open(KV_PORT, port);
        config.open(FLEET_PORT, port);
        let record = Record {
            config_version: CONFIG_VERSION,
            name: name.clone(),
            id,
            created: String::new(),
            progress: Progress::Done,
            driver_name: "qemu".into(),
            driver: serde_json::to_value(config).expect("JSON"),
            host_options: HostOptions { cluster: Some(cluster.name.clone()), ..HostOptions::default() },
        };
        machine_store::Store::at(self.here.store()).and_then(|store| store.save(&record)).expect("saved");
    }

    /// Serves one member's kv gateway and fleet API, and returns the port.
    fn serve(&self, own: u64) -> u16 {
        let ca = machine_pki::Pair {
            cert: read(&self.dir().join("ca.pem")),
            key: read(&self.dir().join("ca-key.pem")),
        };
        let pair =
            machine_pki::server(&ca, "demo", &["127.0.0.1".to_owned()], self.issued).expect("a certificate");
        let members = Arc::clone(&self.members);
        let identity = move || Some((pair.cert.clone(), pair.key.clone()));
        serve(identity, move |request| answer(&members, own, request)).port()
    }

    fn voters(&self) -> Vec<String> {
        let members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.values().map(|member| member.name.clone()).collect()
    }

    /// Runs a command that must be refused, and must change neither the store nor the members.
    fn refused(&self, words: &[&str], parts: &[&str]) {
        let before = (self.record(), self.voters(), self.here.ok(&["ls", "-q"]));
        let result = self.here.run(words);
        assert_ne!(result.code, 0, "{words:?}: {}", result.err);
        for part in parts {
            assert!(result.err.contains(part), "{words:?} does not say `{part}`: {}", result.err);
        }
        assert_eq!(before, (self.record(), self.voters(), self.here.ok(&["ls", "-q"])), "{words:?}");
    }
}

fn answer(members: &Members, own: u64, request: &Request) -> (u16, String) {
    if request.path == "/fleet/v1/health" {
        let problems = members.lock().unwrap().get(&own).map(|member| member.problems.clone());
        return (200, json!({ "problems": problems }).to_string());
    }
    if request.path == "/fleet/v1/access/features" {
        return (200, "[]".to_owned());
    }
    let must_wait = |_: &u32| {
        let members = members.lock().unwrap();
        let is_slow = request.path.starts_with("/fleet/") && members.get(&own).is_some_and(|it| it.is_slow);
        is_slow && members.values().all(|member| member.held_requests == 0)
    };
    (0..1000).take_while(must_wait).for_each(|_| std::thread::sleep(std::time::Duration::from_millis(10)));
    let mut members = members.lock().unwrap_or_else(PoisonError::into_inner);
    let requested: Value = serde_json::from_str(&request.body).unwrap_or_default();
    let majority = members.values().filter(|it| it.serves).count() > members.len() / 2;
    let leader = members.iter().find(|(_, it)| it.serves).map_or(0, |(id, _)| *id);
    let stale_leader = members.get(&own).and_then(|member| member.stale_leader);
    let majority = majority && stale_leader.is_none();
    match request.path.as_str() {
        "/v3/maintenance/status" => {
            let leader = if majority { leader } else { stale_leader.unwrap_or(0) };
            let status = json!({
                "header": { "member_id": own.to_string(), "revision": "7" }, "leader": leader.to_string(),
                "errors": members.get(&own).map(|member| &member.errors),
            });
            (200, status.to_string())
        }
        path if path.starts_with("/v3/") && members.get(&own).is_some_and(|member| member.is_learner) => {
            (400, json!({ "message": "etcdserver: rpc not supported for learner" }).to_string())
        }
        "/v3/cluster/member/list" if majority || requested["linearizable"] == false => {
            let list: Vec<Value> = members
                .iter()
                .map(|(id, it)| json!({ "ID": id.to_string(), "name": it.name, "peerURLs": [it.url] }))
                .collect();
            (200, json!({ "members": list }).to_string())
        }
        "/v3/cluster/member/remove" if majority => {
            let id = requested["ID"].as_str().and_then(|id| id.parse().ok()).unwrap_or_default();
            if id == own {
                // A real member would accept its own removal, although the others may still need its vote.
                return (400, json!({ "message": "a member was asked to remove itself" }).to_string());
            }
            members.remove(&id);
            (200, "{}".into())
        }
        "/v3/maintenance/alarm" if majority => (200, "{}".into()),
        // Like release 0.5.0, this fleetd leaves a removal to the workstation.
        "/fleet/v1/updates/removal" => (404, "{}".into()),
        // fleetd answers these from memory, without the store.
        "/fleet/v1/backups" => (404, "{}".into()),
        "/fleet/v1/addresses" => (200, json!({ "addresses": [] }).to_string()),
        path if path.starts_with("/fleet/") && majority => {
            (200, json!({ "machines": [], "states": [], "units": [] }).to_string())
        }
        _ => {
            members.entry(own).and_modify(|member| member.held_requests += 1);
            (503, json!({ "message": "etcdserver: no leader" }).to_string())
        }
    }
}

#[test]
fn cluster_rm_keeps_the_former_cas_that_a_logout_left() {
    let here = Workstation::new();
    let former_cas = here.store().join("clusters/demo/former-cas");
    std::fs::create_dir_all(&former_cas).unwrap();
    std::fs::write(former_cas.join("old.pem"), "key").unwrap();

    for words in [&["cluster", "rm", "demo"][..], &["cluster", "rm", "-f", "demo"]] {
        let refused = here.run(words);
        assert!(refused.err.contains("only the former CAs"), "{}", refused.err);
        assert_eq!(read(&former_cas.join("old.pem")), "key");
    }

    std::fs::remove_dir_all(former_cas).unwrap();
    here.ok(&["cluster", "rm", "demo"]);
}

#[test]
fn a_failed_create_keeps_the_former_cas_of_an_earlier_cluster_with_that_name() {
    let here = Workstation::new();
    let directory = here.store().join("clusters/demo");
    let former_ca = directory.join("former-cas/old.pem");
    std::fs::create_dir_all(directory.join("former-cas")).unwrap();
    std::fs::write(&former_ca, "key").unwrap();
    let image = boot_disk::testing::release(&here.store().join("image"), "1.0.0").unwrap();
    let qemu = here.store().join("failing-qemu");
    let script = "#!/bin/sh\necho QEMU emulator version 8.2.2; [ \"$1\" = --version ]\n";
    machine_testbed::write_program(&qemu, script);

    let mut create = here.command(&["create", "--cluster", "demo", "a"]);
    create.arg("--qemu-image").arg(image.dir()).arg("--qemu-program").arg(qemu);
    let failed = crate::decode_output(create.output().unwrap());

    assert!(failed.err.contains("QEMU did not start"), "{}", failed.err);
    assert_eq!(read(&former_ca), "key");
    assert_eq!(std::fs::read_dir(directory).unwrap().count(), 1, "the new cluster's files are removed");
}

#[test]
fn a_member_that_exists_is_not_made_again_and_stays_a_member() {
    let demo = Demo::new(&["q1", "q2"]);
    demo.refused(&["create", "--cluster", "demo", "q2"], &["\"q2\" already exists"]);
    demo.refused(
        &["create", "--cluster", "demo", "q2", "q3"],
        &["\"q2\" already exists", "nothing was created"],
    );
    demo.here.ok(&["rm", "-y", "q2"]);
    assert_eq!(demo.voters(), ["q1"], "the store goes on with one member");
}

#[test]
fn the_store_knows_better_than_the_record_who_is_a_member() {
    let demo = Demo::new(&["a", "b", "c"]);
    let mut spoiled = demo.record();
    let member = spoiled.members.get_mut(&"c".parse().expect("a name")).expect("c");
    member.complete = false;
    member.founder = false;
    demo.save(&spoiled);
    demo.here.ok(&["rm", "-f", "c"]);
    assert_eq!(demo.voters(), ["a", "b"]);
}

#[test]
fn without_a_majority_every_command_says_how_many_run_and_what_to_type() {
    let demo = Demo::new(&["a", "b!", "c!"]);
    let sentence = [
        "1 of 3 kv members of cluster `demo` runs, 2 are needed",
        "`rmachine start b c`; if they are lost: `rmachine cluster recover --cluster demo`",
    ];
    demo.refused(&["create", "--cluster", "demo", "d"], &sentence);
    demo.refused(&["cluster", "token", "demo"], &sentence);
    demo.refused(&["rm", "b", "c"], &[sentence[0], "`rmachine start b c`"]);
    let status = demo.here.run(&["status", "--cluster", "demo"]);
    assert!(status.code == 1 && sentence.iter().all(|part| status.out.contains(part)), "{}", status.out);
    demo.refused(&["cluster", "recover", "demo", "--from", "x"], &["its members are a, b, c"]);
    demo.refused(&["cluster", "recover", "demo", "--from", "a"], &["(b, c) leave it", "--from a -f"]);
}

#[test]
fn a_majority_is_not_taken_away_without_a_yes() {
    let demo = Demo::new(&["a", "b", "c!"]);
    for action in ["stop", "restart", "kill"] {
        demo.refused(&[action, "a"], &["has no majority", &format!("`rmachine {action} -f a`")]);
    }
    for words in [&["rm", "a"][..], &["rm", "-y", "a"], &["cluster", "leave", "-y", "a"]] {
        demo.refused(words, &["has no majority", "`rmachine rm c`"]);
    }
    demo.refused(&["cluster", "recover", "demo", "--from", "a"], &["nothing to recover"]);
    // `c` does not serve, so it may be removed. After that, `a` may be removed as well.
    demo.here.ok(&["rm", "-y", "a", "c"]);
    assert_eq!(demo.voters(), ["b"]);
}

#[test]
fn a_member_that_was_removed_here_but_still_votes_is_named() {
    let demo = Demo::new(&["a", "b", "c"]);
    let mut forgotten = demo.record();
    forgotten.members.remove(&"c".parse().expect("a name"));
    demo.save(&forgotten);
    let status = demo.here.run(&["status", "--cluster", "demo"]);
    let command = "`c` was removed here but still votes: `rmachine kvctl --cluster demo member remove c`";
    assert!(status.code == 1 && status.out.contains(command), "{}", status.out);
}

#[test]
fn what_is_left_of_a_broken_cluster_does_not_keep_its_machines() {
    let demo = Demo::new(&["a", "b"]);
    std::fs::remove_file(demo.dir().join("cert.pem")).expect("removed");
    demo.here.ok(&["rm", "-f", "a"]);
    std::fs::write(demo.dir().join("cluster.json"), "{").expect("written");
    let refused = demo.here.run(&["rm", "b"]);
    assert!(refused.code == 1 && refused.err.contains("cluster.json is damaged"), "{}", refused.err);
    demo.here.ok(&["rm", "-f", "b"]);
    assert_eq!(demo.here.ok(&["ls", "-q"]), "");
}

#[test]
fn a_member_leaves_its_cluster_although_another_cluster_is_damaged() {
    let demo = Demo::new(&["a", "b", "c"]);
    demo.here.ok(&["cluster", "create", "other"]);
    std::fs::write(demo.here.store().join("clusters/other/cluster.json"), "{").expect("written");
    let removed = demo.here.run(&["rm", "-f", "c"]);
    assert!(removed.code == 0 && removed.err.contains("cluster.json is damaged"), "{}", removed.err);
    assert_eq!(demo.voters(), ["a", "b"]);
}

#[test]
fn a_member_is_neither_copied_nor_set_back() {
    let demo = Demo::new(&["a", "b", "c"]);
    for words in
        [&["clone", "a", "d"][..], &["snapshot", "a"], &["restore", "a", "before"], &["export", "a", "-"]]
    {
        demo.refused(words, &["would damage the cluster's store"]);
    }
}

#[test]
fn a_member_without_its_disk_names_its_replacement() {
    let demo = Demo::new(&["a", "b", "c!"]);
    std::fs::write(demo.here.store().join("machines/c/report.log"), "").expect("it ran once");
    let advice = "its disk is gone: `rmachine rm c`, then `rmachine create --cluster demo c`";
    demo.refused(&["start", "c"], &[advice]);
    assert_eq!(demo.here.ok(&["ls"]).matches("its disk is gone").count(), 1);
    assert!(demo.here.run(&["status", "--cluster", "demo"]).out.contains(advice));
}

#[test]
fn status_names_no_stale_leader_and_sends_nothing_that_waits_for_one() {
    // The members' ids are 10, 11 and 12. `named` holds the id that each member reports as its leader.
    for (machines, named, leader, problem) in [
        (["a", "b!", "c!"], [12; 3], None, "1 of 3 kv members"),
        (["a", "b!", "c!"], [10; 3], None, "1 of 3 kv members"),
        (["a", "b", "c!"], [12; 3], None, "the kv has no leader"),
        (["a", "b", "c"], [10, 11, 11], Some("b"), "the fleet does not answer"),
    ] {
        let demo = Demo::new(&machines);
        for (member, id) in demo.members.lock().unwrap().values_mut().zip(named) {
            member.stale_leader = Some(id);
        }
        let text = demo.here.run(&["status", "--cluster", "demo", "--format", "json"]).out;
        let status: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(status["Leader"].as_str(), leader, "{text}");
        assert!(status["Machines"][0]["Kv"] == "voter" && text.contains(problem), "{text}");
        assert_eq!(demo.members.lock().unwrap()[&10].held_requests, 0, "{text}");
    }
}

#[test]
fn machines_that_a_recovery_detached_go_with_the_cluster_unless_they_were_released() {
    let demo = Demo::new(&["a"]);
    let create = |name| demo.here.ok(&["create", "-d", "none", "--url", crate::SILENT, name]);
    std::fs::create_dir(demo.dir().join("detached")).unwrap();
    for name in ["lost", "released", "replaced"] {
        create(name);
        let id = demo.here.ok(&["inspect", "-f", "{{.Id}}", name]);
        std::fs::write(demo.dir().join("detached").join(id.trim()), "").unwrap();
    }
    demo.here.ok(&["cluster", "leave", "released"]);
    demo.here.ok(&["rm", "-y", "replaced"]);
    create("replaced");
    demo.refused(&["cluster", "rm", "demo"], &["still has machines: a, lost\n"]);
    demo.here.ok(&["cluster", "rm", "-f", "demo"]);
    assert_eq!(demo.here.ok(&["ls", "-q"]).trim(), "released\nreplaced");
}

#[test]
fn the_creator_keeps_its_keys_at_a_logout_and_is_asked_before_a_destruction() {
    let demo = Demo::new(&["a", "b"]);
    demo.refused(&["cluster", "logout", "demo"], &["the cluster's own keys"]);
    assert!(demo.dir().join("ca-key.pem").exists());
    demo.refused(&["cluster", "rm", "--destroy", "demo"], &["b is deleted with its data", "is unchanged"]);
    demo.here.ok(&["cluster", "rm", "--destroy", "-f", "demo"]);
    assert!(demo.here.ok(&["ls", "-q"]).is_empty() && !demo.dir().exists());
}

#[test]
fn a_read_goes_to_the_next_fleet_while_the_first_is_still_pending() {
    let demo = Demo::new(&["a", "b"]);
    demo.members.lock().unwrap().get_mut(&10).unwrap().is_slow = true;
    demo.members.lock().unwrap().get_mut(&11).unwrap().stale_leader = Some(10);
    let status = demo.here.run(&["status", "--cluster", "demo"]).out;
    assert!(status.contains("leader a") && !status.contains("the fleet does not answer"), "{status}");
}

#[test]
fn a_request_that_a_learner_refuses_goes_to_the_next_member() {
    let demo = Demo::new(&["a", "b", "c"]);
    demo.members.lock().unwrap().get_mut(&10).unwrap().is_learner = true;
    demo.here.ok(&["rm", "-y", "c"]);
    assert_eq!(demo.voters(), ["a", "b"]);
}

#[test]
fn status_shows_what_machines_and_members_report_until_it_ends() {
    let demo = Demo::new(&["a", "b"]);
    let set = |problems, errors| {
        let mut members = demo.members.lock().unwrap();
        let member = members.get_mut(&11).unwrap();
        member.problems = problems;
        member.errors = errors;
    };
    set(vec![json!({ "kind": "lag", "cause": "it lags", "remedy": "`mend`" })], vec!["alarm:NOSPACE "]);
    let status = || demo.here.run(&["status", "--cluster", "demo"]).out;
    let lines = ["problem: `b`: it lags; `mend`\n", "problem: the kv of `b` reports: alarm:NOSPACE\n"];
    let during = status();
    assert!(lines.iter().all(|line| during.contains(line)), "{during}");
    set(Vec::new(), Vec::new());
    let after = status();
    assert!(!lines.iter().any(|line| after.contains(line)), "{after}");
}

#[test]
fn status_blames_an_expired_certificate_and_not_the_quorum() {
    let demo =
        Demo::with_certificates_of(&["a"], time::OffsetDateTime::now_utc() - time::Duration::days(3650));
    let status = demo.here.run(&["status", "--cluster", "demo"]).out;
    assert!(status.contains("`a`: its certificate for the cluster has expired"), "{status}");
    assert!(status.contains("`rmachine regenerate-certs a`") && !status.contains("recover"), "{status}");
}

#[test]
fn status_blames_the_clock_for_a_certificate_that_is_not_valid_yet() {
    let demo = Demo::with_certificates_of(&["a"], time::OffsetDateTime::now_utc() + time::Duration::hours(3));
    let status = demo.here.run(&["status", "--cluster", "demo"]).out;
    assert!(status.contains("`a`: its certificate for the cluster is not valid yet"), "{status}");
    assert!(!status.contains("expired") && !status.contains("recover"), "{status}");
}

#[test]
fn status_counts_the_days_of_the_certificate_that_a_machine_uses() {
    let issued =
        time::OffsetDateTime::now_utc() - machine_pki::CERTIFICATE_LIFE + time::Duration::hours(10 * 24 + 12);
    let demo = Demo::with_certificates_of(&["a"], issued);
    let status = demo.here.run(&["status", "--cluster", "demo", "--format", "json"]).out;
    assert_eq!(serde_json::from_str::<Value>(&status).unwrap()["Machines"][0]["CertificateDays"], 10);
}

#[test]
fn the_workstations_certificate_for_a_cluster_is_renewed_when_it_is_used() {
    let demo = Demo::new(&["a"]);
    let now = time::OffsetDateTime::now_utc();
    let text = |file| read(&demo.dir().join(file));
    let ca = machine_pki::Pair { cert: text("ca.pem"), key: text("ca-key.pem") };
    let old = machine_pki::client(&ca, "ada", now - machine_pki::CERTIFICATE_LIFE * 0.7).unwrap();
    std::fs::write(demo.dir().join("cert.pem"), old.cert).unwrap();
    std::fs::write(demo.dir().join("key.pem"), old.key).unwrap();
    demo.here.run(&["status", "--cluster", "demo"]);
    assert!(!machine_pki::Certificate::read(&text("cert.pem"), &ca.cert).unwrap().is_old(now));
    assert!(machine_pki::key_matches(&text("cert.pem"), &text("key.pem")));
}

#[test]
fn a_restore_is_refused_for_a_damaged_file_or_a_machine_that_is_off() {
    use sha2::Digest as _;
    let demo = Demo::new(&["a", "b!"]);
    let file = demo.dir().join("backup.db");
    let restore = ["cluster", "restore", "demo", file.to_str().unwrap(), "-f"];
    let whole = [&[7; 512][..], &sha2::Sha256::digest([7; 512])[..]].concat();
    for damaged in [&whole[..500], &whole[1..], &[]] {
        std::fs::write(&file, damaged).unwrap();
        demo.refused(&restore, &["is not a backup of a store, or is damaged"]);
    }
    std::fs::write(&file, whole).unwrap();
    demo.refused(&restore, &["does not run", "`rmachine start a`"]);
}
