//! Tests plans as they are shown to users. Each machine is written as its name, in capitals for a manager, with `!` if
//! the machine is down or `?` if its state is unknown.

use super::plan;
use crate::{Change, Desired, DesiredMachine, Kind, Object, Observed, ObservedMachine, Role, State};

fn machine(word: &str) -> ObservedMachine {
    let role = if word.starts_with(char::is_uppercase) { Role::Manager } else { Role::Worker };
    let mut machine = ObservedMachine::new(word[..1].to_lowercase().parse().unwrap(), role);
    if word.ends_with('!') {
        machine.state = State::Down;
        machine.serves = false;
    }
    if word.ends_with('?') {
        machine.state = State::Unknown;
    }
    machine.options.insert("cpus".into(), ("1".into(), Change::Elsewhere));
    machine.release = Some("1".into());
    machine.options.insert("size".into(), ("small".into(), Change::Replace));
    machine.options.insert("tags".into(), ("old".into(), Change::Never));
    machine
}

fn cluster(words: &str) -> Observed {
    let machines: Vec<_> = words.split_whitespace().map(machine).collect();
    let voters = machines.iter().filter(|it| it.votes).count();
    let serving = machines.iter().filter(|it| it.serves).count();
    Observed { machines, voters, serving, objects: Vec::new() }
}

fn file(words: &str, edit: impl Fn(&mut DesiredMachine)) -> Desired {
    let machines = cluster(words).machines.into_iter();
    let mut machines: Vec<_> =
        machines.map(|it| DesiredMachine::new(it.name, it.votes.into(), it.role)).collect();
    machines.iter_mut().for_each(edit);
    Desired { machines, ..Desired::default() }
}

fn shown(desired: &Desired, observed: &Observed, prune: bool) -> String {
    let plan = plan(desired, observed, prune);
    let notes = plan.notes.iter().map(|note| note.to_string().split(':').next().unwrap().to_owned());
    let lines: Vec<_> = plan.steps.iter().map(ToString::to_string).chain(notes).collect();
    lines.join("; ")
}

#[test]
fn a_cluster_grows_before_it_shrinks() {
    for (present, wanted, steps) in [
        ("", "w A B C", "create managers a, b, c; create worker w"),
        ("A w", "A w", ""),
        ("A", "B", "create manager b; remove machine a"),
        ("A b", "a B", "make b a manager; make a a worker"),
        ("A B C!", "A D", "remove machine c; create manager d; remove machine b"),
        ("A B C!", "A C", "c is down; cannot remove machine b"),
        ("A B C? w?", "A B", "w is left alone; c is left alone"),
        ("A B! C!", "A", "the cluster has no quorum"),
    ] {
        assert_eq!(shown(&file(wanted, |_| ()), &cluster(present), true), steps);
    }
}

#[test]
fn a_manager_restarts_only_if_the_others_have_a_majority_or_there_are_none() {
    for (present, wanted, steps) in [
        ("w A", "w A", "upgrade a; upgrade w"),
        ("A B", "A B", "cannot upgrade a; cannot upgrade b"),
        ("A B", "A B C", "create manager c; upgrade a; upgrade b"),
        ("A B", "A", "remove machine b; upgrade a"),
        ("A B C!", "A B C", "c is down; cannot upgrade a; cannot upgrade b"),
    ] {
        let desired = file(wanted, |it| it.release = Some("2".into()));
        assert_eq!(shown(&desired, &cluster(present), true).replace(" from 1 to 2", ""), steps);
    }
}

#[test]
fn machines_are_replaced_one_at_a_time_and_only_with_prune() {
    let changed = |words, key: &str, prune| {
        let desired = file(words, |it| it.options = [(key.into(), "new".into())].into());
        shown(&desired, &cluster(words), prune).replace(" to change its size", "")
    };
    assert_eq!(
        changed("A B", "size", true),
        "remove machine a; create manager a; remove machine b; create manager b"
    );
    assert_eq!(changed("A", "size", false), "`--prune` would remove machine a");
    assert_eq!(changed("A", "size", true), "cannot remove machine a");
    assert_eq!(changed("A", "tags", true), "a keeps its tags");
    assert_eq!(changed("A", "mount", true), "a may differ in mount");
    assert_eq!(changed("A", "cpus", true), "cannot change cpus of a from here");
    assert_eq!(changed("A? v? w!", "size", true), "a is left alone; v is left alone; w is down");
}

#[test]
fn only_a_machine_that_is_down_is_replaced_by_another_computer() {
    let moved = |words, prune| {
        let mut observed = cluster(words);
        let mut desired = file(words, |_| ());
        observed.machines[2].options.insert("mac".into(), ("old".into(), Change::Computer));
        desired.machines[2].options.insert("mac".into(), "new".into());
        shown(&desired, &observed, prune).replace(" to change its mac", "")
    };
    assert_eq!(moved("A B C!", true), "remove machine c; create manager c");
    assert_eq!(moved("A B C!", false), "c is down; `--prune` would remove machine c");
    assert_eq!(moved("A B C", true), "c keeps its mac");
    assert_eq!(moved("A B C?", true), "c is left alone");
    assert_eq!(moved("A B! C!", true), "the cluster has no quorum");
}

#[test]
fn only_kinds_that_the_file_lists_are_pruned() {
    let mut observed = cluster("A");
    observed.objects = vec![Object::new(Kind::Stack, "old", ""), Object::new(Kind::Unit, "u", "")];
    let mut desired = file("A", |_| ());
    desired.objects = vec![Object::new(Kind::Stack, "new", "")];
    desired.listed = [Kind::Stack].into();
    assert_eq!(shown(&desired, &observed, true), "remove stack old; add stack new");
    assert_eq!(shown(&desired, &observed, false), "add stack new; `--prune` would remove stack old");
}
