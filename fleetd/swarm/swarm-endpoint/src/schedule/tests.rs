//! Tests placement on three machines with 1,000 bytes of memory each. `a` has two containers, `b` has one container
//! that reserves 600 bytes, and `c` is empty.

use swarm_api::Labels;

use super::*;
use crate::inventory::Container;

fn memory(memory: u64) -> Usage {
    Usage { reservation: Reservation { memory, nano_cpus: 0 }, ports: Vec::new() }
}

fn machines() -> [Machine; 3] {
    let table = [
        ("a", "us-east", &[("db", 0), ("web", 0)][..]),
        ("b", "us-west", &[("cache", 600)]),
        ("c", "eu", &[]),
    ];
    table.map(|(name, region, containers)| {
        let container = |(name, _): &(&str, u64)| Container {
            names: vec![format!("/{name}")],
            labels: [("app".to_owned(), (*name).to_owned())].into(),
            ..Container::default()
        };
        Machine {
            member: Member::listed(name, name),
            info: Info {
                name: name.into(),
                mem_total: 1000,
                labels: vec![format!("region={region}")],
                ..Info::default()
            },
            is_up: true,
            containers: Containers::new(containers.iter().map(container).collect()),
            usage: containers.iter().map(|(_, bytes)| memory(*bytes)).collect(),
            images: vec![format!("only-{name}")],
        }
    })
}

fn place(machines: &[Machine], strategy: &str, bytes: u64, env: &str) -> String {
    let mut settings = Settings::default();
    settings.set("strategy", strategy).unwrap();
    let mut env = env.split_whitespace().map(str::to_owned).collect();
    Expression::extract(&mut env, &mut Labels::new())
        .and_then(|expressions| {
            choose(machines, &Needs { usage: memory(bytes), expressions, ..Needs::default() }, settings, 4)
        })
        .map_or_else(|error| error.message, |index| machines[index].info.name.clone())
}

#[test]
fn strategies_rank_by_reservations_then_by_containers() {
    for (strategy, bytes, expected) in [
        ("spread", 0, "c"),
        ("binpack", 0, "a"),
        ("binpack", 450, "b"),
        ("binpack", 451, "a"),
        ("random", 0, "b"),
    ] {
        assert_eq!(place(&machines(), strategy, bytes, ""), expected, "{strategy} {bytes}");
    }
    assert_eq!(place(&machines()[..2], "spread", 100, ""), "a");
    assert!(place(&machines(), "random", 1051, "").starts_with("no resources available"));
}

#[test]
fn a_machine_of_another_architecture_comes_last() {
    let mut machines = machines();
    for (machine, architecture) in machines.iter_mut().zip(["aarch64", "x86_64", "x86_64"]) {
        machine.info.architecture = architecture.into();
    }
    for (architecture, expected) in [("arm64", 0), ("amd64", 2), ("s390x", 2)] {
        let needs = Needs { architectures: vec![architecture.into()], ..Needs::default() };
        assert_eq!(choose(&machines, &needs, Settings::default(), 0).ok(), Some(expected), "{architecture}");
    }
}

#[test]
fn expressions_select_machines() {
    for (env, expected) in [
        ("constraint:node==a", "a"),
        ("constraint:region==us-*", "b"),
        ("constraint:region==/(?i)EAST/", "a"),
        ("constraint:engine.labels.region!=eu constraint:node!=b", "a"),
        ("constraint:disk!=ssd", "c"),
        ("constraint:region==~mars constraint:node==~a", "a"),
        ("affinity:container==db", "a"),
        ("affinity:app==* affinity:container!=ca*", "a"),
        ("affinity:image==only-b", "b"),
    ] {
        assert_eq!(place(&machines(), "spread", 0, env), expected, "{env}");
    }
}

#[test]
fn errors_name_the_expression() {
    for env in ["constraint:node=a", "constraint:1x==a", "affinity:image==", "constraint:node==/(/"] {
        assert!(place(&machines(), "spread", 0, env).starts_with(&format!("invalid {env}: ")), "{env}");
    }
    assert!(
        place(&machines(), "spread", 0, "constraint:region==e.")
            .ends_with("c does not satisfy constraint:region==e.")
    );
}

#[test]
fn each_machine_states_its_obstacle() {
    let mut machines = machines();
    machines[0].info.labels.push("containerslots=2".into());
    machines[1].is_up = false;
    machines[2].member.reserved.memory = 1000;
    let error = place(&machines, "spread", 100, "");
    assert!(
        error.contains("a has no free slot (containerslots=2); b is down; c has 0 MiB unreserved"),
        "{error}"
    );
}
