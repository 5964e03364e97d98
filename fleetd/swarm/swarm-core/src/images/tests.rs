//! Tests which requests change a pin, and what the leader does with the engines' images.

use std::time::Duration;

use serde_json::json;
use swarm_api::ServiceSpec;
use swarm_api::images::{PIN_LABEL, SOURCE_LABEL, marker};

use super::*;
use crate::TaskRecord;

const DAY: Duration = Duration::from_hours(24);

fn id(digit: char) -> String {
    format!("sha256:{}", digit.to_string().repeat(64))
}

fn spec(image: &str, pin: Option<char>, replicas: u64) -> ServiceSpec {
    let labels = pin.map_or(json!({}), |digit| json!({ PIN_LABEL: id(digit) }));
    let template = json!({"ContainerSpec": {"Image": image, "Labels": labels}});
    serde_json::from_value(json!({"TaskTemplate": template, "Mode": {"Replicated": {"Replicas": replicas}}}))
        .unwrap()
}

fn built(name: &str, mut spec: ServiceSpec) -> ServiceSpec {
    spec.task_template.container_spec.as_mut().unwrap().labels.insert(SOURCE_LABEL.into(), name.into());
    spec
}

#[test]
fn a_built_image_keeps_its_pin_when_the_client_adds_the_default_tag() {
    let old = built("shop-web", spec("shop-web", Some('a'), 1));
    let mut scaled = built("shop-web", spec("shop-web:latest", Some('a'), 3));
    pin(&mut scaled, Some(&old), &[], false);
    assert!(scaled.task_template == old.task_template);
}

#[test]
fn only_a_deployment_takes_the_newest_push() {
    // The image `b` has been pushed since the service got `a`.
    let after = |old: &ServiceSpec, mut new: ServiceSpec, is_service_update: bool| {
        pin(&mut new, Some(old), &[id('b')], is_service_update);
        needs(&new.task_template)[0].ids.first().and_then(|id| id.chars().last())
    };
    let old = spec("web", Some('a'), 1);
    let mut forced = old.clone();
    forced.task_template.force_update = 1;
    assert_eq!(after(&old, spec("web", Some('a'), 3), false), Some('a'), "scale");
    assert_eq!(after(&old, spec("web", Some('a'), 1), false), Some('a'), "scale to the same number");
    assert_eq!(after(&old, spec("web", Some('a'), 3), true), Some('a'), "update --replicas");
    assert_eq!(after(&old, spec("web", Some('a'), 1), true), Some('b'), "update --image with the same name");
    assert_eq!(after(&old, forced.clone(), true), Some('b'), "update --force");
    assert_eq!(after(&old, spec("web", None, 3), false), Some('b'), "stack deploy");
    assert_eq!(after(&old, spec("web", Some('c'), 1), false), Some('c'), "an earlier spec, sent again");
    assert_eq!(after(&old, spec(&format!("web@{}", id('d')), Some('a'), 1), true), None, "a digest");
    assert_eq!(after(&old, spec(&id('d'), None, 1), true), Some('d'), "an id");

    let unpinned = spec("web", None, 1);
    assert_eq!(after(&unpinned, spec("web", None, 3), false), None, "scale");
    assert_eq!(after(&unpinned, unpinned.clone(), false), Some('b'), "stack deploy");

    let old = built("web", old);
    assert_eq!(after(&old, built("web", forced), true), Some('a'), "update --force");
    assert_eq!(after(&old, built("web:2", spec("web:2", Some('a'), 1)), false), Some('a'), "a new name");
    assert_eq!(after(&old, built("web", spec("other", Some('a'), 1)), true), Some('b'), "update --image");
}

#[test]
fn a_machine_may_ask_only_for_the_images_of_its_live_tasks() {
    let template = spec("web", Some('a'), 1).task_template;
    let need = needs(&template).remove(0);
    let mut state = State::default();
    let task = TaskRecord {
        machine: Some("m".into()),
        desired: swarm_api::TaskState::Running,
        spec: template.into(),
        ..TaskRecord::default()
    };
    state.tasks.insert("t".into(), task.into());
    assert!(is_needed_by(&state, "m", &need));
    assert!(!is_needed_by(&state, "n", &need));
    assert!(!is_needed_by(&state, "m", &Need { ids: vec![id('b')], ..need.clone() }));
    state.tasks.get_mut("t").unwrap().desired = swarm_api::TaskState::Shutdown;
    assert!(!is_needed_by(&state, "m", &need));
}

/// Three engines, with a leader that performs its plans.
struct World {
    seen: Observation,
    upkeep: Upkeep,
}

impl World {
    fn new() -> Self {
        let mut seen = Observation { retention: DAY, ..Observation::default() };
        for machine in ["m", "n", "o"] {
            seen.demand.machines.push((machine.into(), "amd64".into()));
            seen.engines.insert(machine.into(), Held::new());
        }
        Self { seen, upkeep: Upkeep::default() }
    }

    fn tag(&mut self, machine: &str, id: &str, tag: &str) {
        self.seen.engines.get_mut(machine).unwrap().entry(id.into()).or_default().push(tag.into());
    }

    fn push(&mut self, name: &str, digit: char) -> &mut Pushed {
        self.tag("m", &id(digit), name);
        let pushed =
            Pushed { name: name.into(), architecture: "amd64".into(), id: id(digit), ..Pushed::default() };
        self.seen.pushed.push(pushed);
        self.seen.pushed.last_mut().unwrap()
    }

    fn settle(&mut self) {
        for step in self.upkeep.plan(&self.seen).steps {
            match step {
                Step::Copy { id, from, to, tags } => {
                    assert!(self.seen.engines[&from[0]].contains_key(&id));
                    tags.iter().for_each(|tag| self.tag(&to, &id, tag));
                }
                Step::Tag { machine, id, tag } => self.tag(&machine, &id, &tag),
                Step::Untag { machine, tag } => {
                    self.seen.engines.get_mut(&machine).unwrap().retain(|_, tags| {
                        tags.retain(|it| *it != tag);
                        !tags.is_empty()
                    })
                }
                Step::Forget { name, .. } => self.seen.pushed.retain(|pushed| pushed.name != name),
            }
        }
        assert_eq!(self.upkeep.plan(&self.seen).steps, [], "a second plan has nothing to do");
    }

    fn wait(&mut self, time: Duration) {
        self.seen.now += time;
        self.settle();
    }

    fn holders(&self, digit: char) -> String {
        let holders = self.seen.engines.iter().filter(|(_, held)| held.contains_key(&id(digit)));
        holders.map(|(machine, _)| machine.as_str()).collect()
    }
}

#[test]
fn a_lost_copy_is_replaced_and_an_unused_image_is_removed_after_its_time() {
    let mut world = World::new();
    world.seen.demand.pinned.insert(id('a'), "web".into());
    assert_eq!(world.upkeep.plan(&world.seen).missing.len(), 1);
    world.tag("o", &id('a'), &marker("web", &id('a')));
    world.settle();
    assert_eq!(world.holders('a'), "mo");
    assert_eq!(world.upkeep.next_removal(DAY), None);
    world.seen.engines.remove("o");
    world.wait(2 * DAY);
    assert_eq!(world.holders('a'), "mn");

    // An image that is used again gets its whole time once more.
    for is_used in [false, true, false] {
        world.seen.demand.pinned = is_used.then(|| (id('a'), "web".into())).into_iter().collect();
        world.settle();
        world.wait(DAY / 2);
    }
    assert_eq!(world.holders('a'), "mn");
    world.wait(DAY / 2);
    assert_eq!(world.holders('a'), "");
    assert_eq!(world.upkeep.next_removal(DAY), None);
}

#[test]
fn a_pushed_name_goes_only_when_services_have_moved_on_to_another_tag() {
    let mut world = World::new();
    world.push("shop:1", 'a');
    world.push("shop:2", 'b');
    world.push("shop:debug", 'c');
    world.push("tool", 'd');
    world.push("shop:0", 'e').is_protected = true;
    let once_used = [('a', "shop:1"), ('b', "shop:2"), ('d', "tool"), ('e', "shop:0")];
    world.seen.demand.pinned = once_used.map(|(digit, name)| (id(digit), name.into())).into();
    world.settle();
    world.seen.demand.pinned.retain(|_, name| name == "shop:2");
    world.settle();
    world.wait(DAY);
    assert_eq!(['a', 'b', 'c', 'd', 'e'].map(|digit| world.holders(digit)), ["", "mn", "mn", "mn", "mn"]);
    assert_eq!(world.seen.pushed.len(), 4);
}

#[test]
fn every_machine_gets_a_units_image_unless_the_name_is_taken() {
    let mut world = World::new();
    world.push("agent", 'a').is_for_units = true;
    world.settle();
    assert_eq!(world.holders('a'), "mno");
    for (machine, architecture) in [("p", "amd64"), ("q", "amd64"), ("r", "arm64")] {
        world.seen.demand.machines.push((machine.into(), architecture.into()));
        world.seen.engines.insert(machine.into(), Held::new());
    }
    world.tag("q", &id('b'), "agent:latest");
    world.settle();
    assert_eq!(world.holders('a'), "mnop");
}
