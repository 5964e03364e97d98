//! Tests of the row states that the browser tests do not cover.

use fleet_registry::{Assignment, Change, MachineRecord, Snapshot, StateRecord};
use fleet_unit::{TargetState, UnitOptions};
use serde_json::{Value, from_value, json};

use super::*;
use crate::PortAccess;
use crate::collect::members::{MemberReport, StoreMember};
use crate::observed::{EngineChange, Observation};

#[test]
fn a_stopped_container_is_distinguished_from_a_failed_one() {
    for (state, health, reason) in [
        (json!({"Status": "exited", "ExitCode": 137}), Health::Idle, "137"),
        (json!({"Status": "exited", "ExitCode": 137, "OOMKilled": true}), Health::Failed, "out of memory"),
        (json!({"Status": "created", "Error": "port is taken"}), Health::Failed, "port is taken"),
        (json!({"Status": "restarting", "ExitCode": 2}), Health::Failed, "code 2"),
        (
            json!({"Status": "running", "Health": {"Status": "unhealthy", "Log": [{"Output": "503\n"}]}}),
            Health::Failed,
            "503",
        ),
    ] {
        let status = containers::status(&from_value(state).unwrap());
        assert!(status.health == health && status.reason.contains(reason), "{status:?}");
    }
}

#[test]
fn a_unit_that_is_not_as_desired_has_a_reason_and_a_next_step() {
    for (active, sub, reason, health) in [
        ("activating", "auto-restart", "", Health::Failed),
        ("activating", "start-pre", "", Health::Warning),
        ("inactive", "dead", "Unit x not found.", Health::Failed),
        ("inactive", "dead", "a condition is not met", Health::Idle),
        ("active", "exited", "", Health::Ok),
    ] {
        let state = StateRecord {
            active: active.into(),
            sub: sub.into(),
            reason: reason.into(),
            launched: true,
            ..StateRecord::default()
        };
        let status = units::reported(&state, TargetState::Launched);
        assert_eq!(status.health, health, "{status:?}");
        assert_eq!(
            health >= Health::Warning,
            !status.reason.is_empty() && !status.next.is_empty(),
            "{status:?}"
        );
    }
}

fn service_status(service: Value, task: Value) -> Status {
    let node = json!({"ID": "n", "Description": {"Hostname": "a"}, "Status": {"State": "down"}});
    let task = from_value(json!({"NodeID": "n", "Status": task})).unwrap();
    services::status(&from_value(service).unwrap(), &[&task], &[from_value(node).unwrap()])
}

#[test]
fn a_service_is_judged_by_its_tasks() {
    let one = json!({"ServiceStatus": {"DesiredTasks": 1, "RunningTasks": 1}});
    assert_eq!(service_status(one.clone(), json!({"State": "running"})).state, "0 of 1 running");
    assert_eq!(
        service_status(one, json!({"State": "failed", "Err": "exit 3"})).reason,
        "Last failure, on `a`: exit 3"
    );
    let job = json!({"Spec": {"Mode": {"ReplicatedJob": {}}}, "ServiceStatus": {"DesiredTasks": 1, "CompletedTasks": 1}});
    assert_eq!(service_status(job, json!({"State": "complete"})).state, "completed");
    assert_eq!(
        service_status(json!({"UpdateStatus": {"State": "paused"}}), json!({})).health,
        Health::Failed
    );
}

#[test]
fn a_service_that_left_its_data_behind_has_a_warning() {
    let service = json!({"Spec": {"Name": "db"}, "ServiceStatus": {"DesiredTasks": 1}});
    let labels = json!({"rmachine.volumes.left-behind": "data stayed on a (volume data)"});
    let task = from_value(json!({"Slot": 1, "Labels": labels, "Status": {"State": "running"}})).unwrap();
    let status = services::status(&from_value(service).unwrap(), &[&task], &[]);
    assert_eq!(status.health, Health::Warning);
    assert_eq!(status.reason, "`db.1` has moved, and its data stayed on a (volume data).");
}

#[test]
fn a_replicated_volume_shows_the_progress_of_its_copies() {
    let copies = json!([
        {"machine": "1", "hostname": "a", "state": "current"},
        {"machine": "2", "hostname": "b", "state": "syncing 40%"},
    ]);
    let listing =
        json!({"volumes": [{"id": "v", "name": "data"}], "replicated": [{"id": "v", "copies": copies}]});
    let mut observed = Observed::default();
    observed.apply(Observation::Volumes(from_value(listing).unwrap()), 0);
    let row = volumes::rows(&observed, 0).remove(0);
    assert_eq!(
        (row.status.health, row.facts[0].1.as_str()),
        (Health::Warning, "a (current), b (syncing 40%)")
    );
    assert_eq!(row.on, ["1", "2"]);
}

#[test]
fn a_volume_shows_its_last_backup_and_needs_attention_when_that_gets_old() {
    let volume =
        json!({"id": "v", "name": "data", "users": ["db"], "last_backup": {"time": "1970-01-01T00:00:00Z"}});
    let listing = json!({"volumes": [volume], "uploads": {"state": "on", "every_seconds": 3600}});
    let mut observed = Observed::default();
    observed.apply(Observation::Volumes(from_value(listing).unwrap()), 0);
    let fresh = volumes::rows(&observed, 600_000).remove(0);
    assert_eq!((fresh.status.health, fresh.facts[0].1.as_str()), (Health::Ok, "10 min ago"));
    let late = volumes::rows(&observed, 7_200_000).remove(0).status;
    assert_eq!((late.health, late.reason.as_str()), (Health::Warning, "Its last backup was 2 h 0 min ago."));
    assert_eq!(late.next, "`rmachine volume backup data` takes one now.");
}

#[test]
fn a_machine_stays_until_it_is_removed() {
    let mut observed = Observed::default();
    let mut state_after = |observation| {
        observed.apply(observation, 7);
        derive(&observed, 9).1.pop().map(|row| row.status.state)
    };
    let machines = [("m".to_owned(), MachineRecord::default())].into();
    assert_eq!(
        state_after(Observation::Registry(Snapshot { machines, ..Snapshot::default() })).unwrap(),
        "running"
    );
    assert_eq!(state_after(Observation::Disk("m".into(), 97)).unwrap(), "low on disk");
    assert_eq!(state_after(Observation::Registry(Snapshot::default())).unwrap(), "lost");
    assert_eq!(state_after(Observation::RegistryChanged(vec![Change::Removed("m".into(), true)])), None);
}

#[test]
fn a_machine_shows_the_cause_that_it_reports_until_that_ends() {
    let mut observed = Observed::default();
    let mut status_after = |observation| {
        observed.apply(observation, 7);
        derive(&observed, 9).1.pop().map(|row| (row.status.state, row.status.reason, row.status.next))
    };
    let topology =
        crate::Topology { machines: [("m".to_owned(), Default::default())].into(), ..Default::default() };
    let engine = |change| Observation::Engine("m".into(), change);
    status_after(Observation::Topology(topology, ["m".to_owned()].into()));
    status_after(engine(EngineChange::Connected(Vec::new())));
    assert_eq!(status_after(engine(EngineChange::Problem("It expired.".into()))).unwrap().1, "It expired.");
    let problems = vec![fleet_api::health::Problem::new("disk", "the disk is full", "`prune` helps")];
    assert_eq!(
        status_after(Observation::Problems([("m".to_owned(), problems)].into())).unwrap(),
        ("disk full".into(), "The disk is full.".into(), "`prune` helps.".into())
    );
    status_after(Observation::Problems(Default::default()));
    assert_eq!(status_after(engine(EngineChange::Problem(String::new()))).unwrap().0, "running");
}

/// Returns a healthy cluster whose machines have these one-letter names and ids.
fn cluster(names: &str) -> Observed {
    let machine = |name: char| crate::Machine { name: name.into(), is_member: true, ..Default::default() };
    let machines = names.chars().map(|name| (name.to_string(), machine(name).into())).collect();
    let topology = crate::Topology { machines, ..Default::default() };
    let mut observed = Observed::default();
    observed.apply(Observation::Topology(topology, names.chars().map(String::from).collect()), 1);
    let machines = names.chars().map(|name| (name.to_string(), MachineRecord::default())).collect();
    observed.apply(Observation::Registry(Snapshot { machines, ..Snapshot::default() }), 1);
    for name in names.chars() {
        observed.apply(Observation::Engine(name.into(), EngineChange::Connected(Vec::new())), 1);
    }
    set_store(&mut observed, names, "", 1);
    observed
}

fn set_store(observed: &mut Observed, names: &str, silent: &str, leader: u64) {
    let member = |(name, id): (char, u64)| StoreMember {
        listed: kv_client::pb::Member { id, name: name.into(), ..Default::default() },
        report: (!silent.contains(name)).then(|| MemberReport { leader, ..Default::default() }),
    };
    observed.apply(Observation::StoreMembers(names.chars().zip(1..).map(member).collect()), 1);
}

fn switch_off(observed: &mut Observed, name: &str) {
    let stopped = Status::new(Health::Failed, "stopped").cured_by(PowerAction::Start);
    for change in [
        EngineChange::Failed { error: "refused".into(), last_seen: None },
        EngineChange::Probed(Some(stopped)),
    ] {
        observed.apply(Observation::Engine(name.into(), change), 1);
    }
}

fn add_unit(observed: &mut Observed, name: &str, text: &str, machine: Option<&str>) {
    let assignment = Assignment::new(UnitOptions::parse(text).unwrap(), TargetState::Launched);
    let unit = from_value(serde_json::to_value(&assignment).unwrap()).unwrap();
    let mut changes = vec![Change::Unit(name.parse().unwrap(), Some(unit))];
    if let Some(machine) = machine {
        let state = StateRecord { active: "active".into(), launched: true, ..StateRecord::default() };
        changes.push(Change::Schedule(machine.into(), name.parse().unwrap(), Some(assignment)));
        changes.push(Change::State(machine.into(), name.parse().unwrap(), Some(state)));
    }
    observed.apply(Observation::RegistryChanged(changes), 1);
}

/// Each problem, followed by its causes.
fn problems(observed: &Observed) -> Vec<String> {
    let rows = derive(observed, 9).1.into_iter().filter(|row| row.status.health >= Health::Warning);
    let mut lines: Vec<_> = rows.map(|row| [vec![row.id], row.causes].concat().join(" < ")).collect();
    lines.sort();
    lines
}

fn row(observed: &Observed, id: &str) -> Row {
    derive(observed, 9).1.into_iter().find(|row| row.id == id).unwrap_or_else(|| panic!("no row {id}"))
}

#[test]
fn a_dead_machine_is_the_one_cause_of_its_store_member_and_the_store() {
    let mut observed = cluster("a");
    add_unit(&mut observed, "web@.service", "[Service]\nExecStart=/bin/web\n", None);
    switch_off(&mut observed, "a");
    set_store(&mut observed, "a", "a", 0);
    assert_eq!(problems(&observed), ["machine/a", "member/1 < machine/a", "store/kv < machine/a"]);
    assert!(!row(&observed, "store/kv").status.next.contains("recover"));
    assert_eq!(row(&observed, "unit/web@.service").status.health, Health::Idle);
    set_store(&mut observed, "", "", 0);
    assert_eq!(problems(&observed), ["machine/a", "store/kv < machine/a"], "it was off at the start");
}

#[test]
fn a_lost_quorum_is_an_effect_of_each_of_its_causes() {
    let mut observed = cluster("abc");
    switch_off(&mut observed, "c");
    set_store(&mut observed, "abc", "bc", 0);
    assert_eq!(
        problems(&observed),
        [
            "machine/c",
            "member/1 < machine/c < member/2",
            "member/2",
            "member/3 < machine/c",
            "store/kv < machine/c < member/2"
        ]
    );
}

#[test]
fn a_unit_is_an_effect_of_a_missing_machine_only_if_that_would_help() {
    let mut observed = cluster("abc");
    let web = "[X-Fleet]\nConflicts=web@*\n";
    add_unit(&mut observed, "web@1.service", web, Some("a"));
    add_unit(&mut observed, "web@2.service", web, Some("b"));
    add_unit(&mut observed, "web@3.service", web, None);
    add_unit(&mut observed, "eu.service", "[X-Fleet]\nMachineMetadata=region=eu\n", None);
    switch_off(&mut observed, "c");
    observed.apply(Observation::RegistryChanged(vec![Change::Machine("c".into(), None)]), 1);
    assert_eq!(problems(&observed), ["machine/c", "unit/eu.service", "unit/web@3.service < machine/c"]);
    assert_eq!(
        row(&observed, "unit/web@3.service").status.reason,
        "No machine fits: `a` conflicts with `web@1.service`; `b` conflicts with `web@2.service`."
    );
}

#[test]
fn metadata_that_was_set_at_run_time_outlives_a_registration() {
    let mut observed = cluster("a");
    let set = Change::Metadata("a".into(), "region".into(), Some("eu".into()));
    let again = Change::Machine("a".into(), Some(MachineRecord::default()));
    observed.apply(Observation::RegistryChanged(vec![set, again]), 1);
    assert!(row(&observed, "machine/a").facts.contains(&("Metadata", "region=eu".into())));
}

#[test]
fn a_container_is_part_of_its_unit_or_its_compose_project() {
    let mut observed = cluster("ab");
    add_unit(
        &mut observed,
        "web@1.service",
        "[Service]\nExecStart=/usr/bin/docker run --name web-%i nginx\n",
        Some("a"),
    );
    let container = |name: &str, state: &str, labels: Value| {
        from_value(json!({"Id": name, "Name": format!("/{name}"), "State": {"Status": state}, "Config": {"Labels": labels}})).unwrap()
    };
    for machine in ["a", "b"] {
        let shop = json!({"com.docker.compose.project": "shop"});
        let all = vec![
            container("web-1", "running", json!(null)),
            container("db", "running", shop.clone()),
            container("job", "exited", shop),
        ];
        observed.apply(Observation::Engine(machine.into(), EngineChange::Connected(all)), 1);
    }
    assert_eq!(row(&observed, "container/a/web-1").parent.unwrap(), "unit/web@1.service");
    assert_eq!(row(&observed, "container/b/web-1").parent, None);
    assert_eq!(row(&observed, "container/b/db").parent.unwrap(), "project/b/shop");
    assert_eq!(row(&observed, "project/a/shop").status.state, "1 of 2 running");
}

#[test]
fn a_port_links_to_where_it_is_open_for_the_browser() {
    let on = |address: &str, port: &str| json!({"HostIp": address, "HostPort": port});
    let ports = json!({
        "80/tcp": [on("0.0.0.0", "80"), on("::", "80")],
        "443/tcp": [on("127.0.0.1", "9443")],
        "53/udp": [on("0.0.0.0", "53")],
        "5432/tcp": null,
    });
    let container = from_value(json!({"NetworkSettings": {"Ports": ports}})).unwrap();
    let shown = |access| {
        let ports = ports::of_container(&container, &access).into_iter();
        ports.map(|it| it.url.unwrap_or(it.address)).collect::<Vec<_>>()
    };
    let open = vec![(80, "127.0.0.1:8080".parse().unwrap()), (9443, "[::1]:9443".parse().unwrap())];
    assert_eq!(
        shown(PortAccess::Forwarded(open)),
        ["53/udp", "http://localhost:8080/", "https://[::1]:9443/"]
    );
    assert_eq!(shown(PortAccess::Forwarded(Vec::new())), ["53/udp", "80/tcp", "9443/tcp"]);
    assert_eq!(
        shown(PortAccess::Direct("2001:db8::1".into())),
        ["53/udp", "http://[2001:db8::1]:80/", "9443/tcp"]
    );
}

#[test]
fn a_pod_on_a_node_that_is_not_ready_is_an_effect_of_that() {
    let problem = |namespace: Option<&str>, name: &str, node: &str| crate::KubernetesProblem {
        namespace: namespace.map(str::to_owned),
        name: name.into(),
        node: node.into(),
        status: Status::new(Health::Failed, "NotReady"),
    };
    let problems =
        vec![problem(None, "b", "b"), problem(Some("n"), "web", "b"), problem(Some("n"), "db", "a")];
    let mut observed = Observed::default();
    assert!(observed.apply(Observation::Kubernetes(problems), 0));
    let rows: Vec<String> =
        derive(&observed, 0).1.iter().map(|row| format!("{} {:?}", row.id, row.causes)).collect();
    assert_eq!(rows, ["node/b []", r#"pod/n/web ["node/b"]"#, "pod/n/db []"]);
}
