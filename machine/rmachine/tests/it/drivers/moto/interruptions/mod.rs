//! Stops each cluster command at a step, by a kill or by Ctrl-C, and repeats it from the same or a second workstation.
//! The cluster must then be as an uninterrupted run leaves it: the same members, roles, data and valid credentials.
//!
//! A *step* is a line of progress, or an event of the log's target `step`: a command over ssh, a change of the members,
//! or a write of the workstation's record. CI stops three commands at one step each, and the long tests stop every
//! command at every step. They rotate through the four combinations of signal and workstation, unless `ALL_CUTS=1`
//! asks for all of them at each step. `CUTS=3,7` selects steps.

mod disasters;
mod stories;

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use serde_json::Value;
use stories::Story;

use super::rig::Cloud;

/// The storage paths of the cluster's creator and of another administrator.
const FIRST: &str = ".rmachine";
const SECOND: &str = "second";
/// The step after which the managers no longer need the workstation.
const DELIVERED: &str = "is_first=true";
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const VARIANTS: [(Signal, &str); 4] =
    [(Signal::Kill, SECOND), (Signal::Interrupt, FIRST), (Signal::Kill, FIRST), (Signal::Interrupt, SECOND)];

#[derive(Clone, Copy, Debug)]
pub(super) enum Signal {
    Kill,
    Interrupt,
}

/// Where a command is stopped: `steps` steps after its first line that contains `after`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut<'a> {
    pub(super) after: &'a str,
    pub(super) steps: usize,
    pub(super) signal: Signal,
}

impl<'a> Cut<'a> {
    pub(super) fn kill_at(text: &'a str) -> Self {
        Self { after: text, steps: 0, signal: Signal::Kill }
    }

    pub(super) fn interrupt_at(text: &'a str) -> Self {
        Self { after: text, steps: 0, signal: Signal::Interrupt }
    }
}

impl Cloud {
    /// Runs rmachine with these arguments, and signals it at `cut`. Returns whether the command got that far.
    pub(super) fn interrupt(&self, arguments: &str, cut: Cut<'_>) -> bool {
        let signal = match cut.signal {
            Signal::Kill => "KILL",
            Signal::Interrupt => "INT",
        };
        let Cut { after, steps, .. } = cut;
        let output = self.ok(&format!(
            r#"rm -f output; mkfifo output; left={steps}; found={found}
            NO_COLOR=1 env --default-signal=INT rmachine -D {arguments} > output 2>&1 &
            pid=$!
            timeout 600 grep --line-buffered -aPv '^\S+ +(DEBUG|INFO|WARN) (?!step:)' output | while IFS= read -r line; do
                printf '%.160s\n' "$line" >&2
                case $found,$line in
                    no,*'{after}'*) found=yes ;;
                    yes,'('* | yes,*' step: '*) left=$((left - 1)) ;;
                    *) continue ;;
                esac
                if [ $left = 0 ]; then kill -{signal} $pid || true; echo signalled; fi
            done
            wait $pid || true"#,
            found = if after.is_empty() { "yes" } else { "no" },
        ));
        output == "signalled"
    }
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn the_managers_finish_a_restore_whose_workstation_is_killed() {
    let story = stories::RESTORE;
    let Some(cloud) = story.start() else { return };
    assert!(cloud.interrupt(story.command, Cut::kill_at(DELIVERED)));
    story.wait_for_outcome(&cloud, SECOND);
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_colleague_sees_and_finishes_a_recovery() {
    let story = stories::RECOVER;
    let Some(cloud) = story.start() else { return };
    assert!(cloud.interrupt(story.command, Cut::kill_at("serves the cluster")));
    cloud.prints(
        "! rmachine -s second status --cluster prod",
        "`rmachine cluster recover --cluster prod` finishes it",
    );
    story.repeat(&cloud, SECOND);
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_colleague_sees_and_finishes_a_rotation() {
    let story = stories::ROTATE;
    let Some(cloud) = story.start() else { return };
    // After a kill, the colleague would wait a minute for the lock.
    assert!(
        cloud.interrupt(story.command, Cut { signal: Signal::Interrupt, ..Cut::kill_at("done-engine-") })
    );
    cloud.prints(
        "! rmachine -s second status --cluster prod",
        "`rmachine cluster rotate --cluster prod` continues",
    );
    story.repeat(&cloud, SECOND);

    cloud.prints("! rmachine status --cluster prod", "`rmachine cluster login -f TOKEN`");
    // The first workstation's journal must neither be reported, nor begin a rotation without the question.
    cloud.ok("rmachine cluster login -f $(rmachine -s second cluster user add prod ann --role admin)");
    cloud.eventually("rmachine ssh a true; rmachine ssh w true; rmachine status --cluster prod");
    cloud.prints("! rmachine cluster rotate prod", "to go ahead");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_colleague_deletes_the_server_of_an_interrupted_removal() {
    let story = stories::REMOVE;
    let Some(cloud) = story.start() else { return };
    assert!(cloud.interrupt(story.command, Cut::interrupt_at("phase=Ended")));
    let servers = "curl -sS -H 'Authorization: Bearer t' $HCLOUD_ENDPOINT/servers?name=c";
    cloud.prints(servers, "203.0.113.");
    cloud.prints("rmachine -s second status --cluster prod", "`c` was removed from cluster `prod`");
    cloud.ok("rmachine -s second rm -y c");
    assert!(!cloud.ok(servers).contains("203.0.113."));
    story.wait_for_outcome(&cloud, SECOND);
    cloud.ok("! rmachine kvctl get /_coreos.com/fleet/admin/machines | grep former");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_machine_joins_and_leaves_although_the_commands_are_killed() {
    let story = stories::CREATE;
    let Some(cloud) = story.start() else { return };
    assert!(cloud.interrupt(story.command, Cut::kill_at("request delivered")));
    story.wait_for_outcome(&cloud, SECOND);
    cloud.eventually("rmachine -s second ssh c sudo test ! -e /var/lib/fleet/join.json");
    cloud.ok("if grep '\"complete\": false' second/clusters/prod/cluster.json; then exit 1; fi");

    stories::save_certificate(&cloud, "c");
    assert!(cloud.interrupt(stories::REMOVE.command, Cut::kill_at("removal stored")));
    stories::REMOVE.wait_for_outcome(&cloud, SECOND);
}

macro_rules! at_every_step {
    ($($name:ident: $story:expr,)*) => {
        mod at_every_step {$(
            #[test]
            #[ignore = "needs root: `cargo xtask test` provides for it"]
            fn $name() {
                use super::stories::*;
                super::stop_at_every_step(&$story);
            }
        )*}
    };
}

at_every_step! {
    apply: APPLY,
    create: CREATE,
    join: JOIN,
    leave: LEAVE,
    recover: RECOVER,
    remove: REMOVE,
    restore: RESTORE,
    rotate: ROTATE,
    upgrade: UPGRADE,
}

/// Runs a story once for each step, until the command ends before the step and so runs without an interruption.
fn stop_at_every_step(story: &Story) {
    let steps: Vec<usize> = match std::env::var("CUTS") {
        Ok(list) => list.split(',').map(|step| step.parse().expect("CUTS is a list of numbers")).collect(),
        Err(_) => (1..=500).collect(),
    };
    let count = if std::env::var_os("ALL_CUTS").is_some() { VARIANTS.len() } else { 1 };
    let mut failed = Vec::new();
    'steps: for step in steps {
        for (signal, path) in VARIANTS.into_iter().cycle().skip(step).take(count) {
            println!("=== step {step}, {signal:?}, repeated in {path}");
            let Some(cloud) = story.start() else { return };
            if !cloud.interrupt(story.command, Cut { after: "", steps: step, signal }) {
                assert!(step > 1, "the command has no steps");
                story.wait_for_outcome(&cloud, FIRST);
                break 'steps;
            }
            if std::panic::catch_unwind(AssertUnwindSafe(|| story.repeat(&cloud, path))).is_err() {
                failed.push((step, signal, path));
            }
        }
    }
    assert!(failed.is_empty(), "`{}` was not finished after {failed:?}", story.command);
}

impl Story {
    /// Creates the cluster `prod` with a second administrator, and prepares the command.
    fn start(&self) -> Option<Cloud> {
        let cloud = Cloud::start_with("hetzner.py")?;
        let flags = format!("--hetzner-ssh-user ubuntu --engine-opt cgroup-parent={}", cloud.cgroup());
        cloud.ok(&format!(
            "echo '-d hetzner {flags}' > flags; mkdir credentials
            rmachine create $(cat flags) --cluster prod {}
            rmachine -s second cluster login $(rmachine cluster user add prod ops --role admin)
            rmachine kvctl put key kept",
            self.machines
        ));
        cloud.eventually("rmachine -s second ssh a docker node ls");
        (self.prepare)(&cloud);
        Some(cloud)
    }

    /// Repeats the command in a storage path, and checks the outcome.
    fn repeat(&self, cloud: &Cloud, mut path: &str) {
        let run = |path: &str| {
            cloud.ok(&format!("rmachine -s {path} {} 2>&1 && echo && echo done || true", self.command))
        };
        let mut output = run(path);
        if path == SECOND
            && !output.ends_with("done")
            && self.needs_first.iter().any(|it| output.contains(it))
        {
            path = FIRST;
            output = run(path);
        }
        let is_done = output.ends_with("done") || self.already_done.iter().any(|text| output.contains(text));
        assert!(is_done, "{output}");
        self.wait_for_outcome(cloud, path);
    }

    fn wait_for_outcome(&self, cloud: &Cloud, path: &str) {
        let expected: Vec<&str> = self.outcome.lines().map(str::trim).collect();
        test_kit::Wait::up_to(SETTLE_TIMEOUT).every_ms(500).until(
            "the outcome of an uninterrupted run",
            || {
                let mut found = observe(cloud, path);
                // A rotation ends every login except the one that ran it, so its outcome has no line for the users.
                found.retain(|line| !line.starts_with("users") || self.outcome.contains("users"));
                if found == expected {
                    Ok(())
                } else {
                    Err(format!("found {found:#?}, expected {expected:#?}"))
                }
            },
        );
    }
}

/// Describes the cluster as a storage path sees it.
fn observe(cloud: &Cloud, path: &str) -> Vec<String> {
    let status = cloud.ok(&format!("rmachine -s {path} status --cluster prod --format json || true"));
    let status: Value = status.parse().unwrap_or_default();
    if status["Healthy"] != true {
        return vec![format!("problems: {}", status["Problems"])];
    }
    let machines = status["Machines"].as_array().into_iter().flatten().map(|machine| {
        let vote = machine["Kv"].as_str().unwrap_or_default().replace("leader", "voter");
        let draining = if machine["Draining"] == true { ":draining" } else { "" };
        format!(" {}:{vote}{draining}", machine["Name"].as_str().unwrap_or_default())
    });
    let facts = cloud.ok(&format!(
        r#"export RMACHINE_STORAGE_PATH=$HOME/{path}; host=$(rmachine ip a)
        echo members $(rmachine kvctl member list | cut -d, -f3 | sort)
        echo nodes $(rmachine ssh a "docker node ls --format '{{{{.Hostname}}}}:{{{{.Availability}}}} {{{{.Status}}}}'" | awk '$2 == "Ready" {{ print $1 }}')
        echo key $(rmachine kvctl get key --print-value-only)
        echo users $(rmachine cluster user ls prod | awk '/ active / {{ print $1 }}')
        echo token $(rmachine cluster token prod | grep -qxFf token 2> /dev/null && echo kept || echo new)
        for file in $(ls credentials); do
            accepts() {{ curl -fsko /dev/null -m 20 --cert credentials/$file https://$host:$1; }}
            echo $file $(if accepts 2379/version || accepts 49153/fleet/v1/machines; then echo valid; else echo refused; fi)
        done
        cat violations 2> /dev/null | sort -u"#
    ));
    let machines = format!("machines{}", machines.collect::<String>());
    [machines].into_iter().chain(facts.lines().map(str::to_owned)).collect()
}
