//! Holds that no command gets around the planner. A new command, or a new caller of a driver's disruptive methods,
//! fails here until it has a plan or a reason to need none.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Workstation;

/// The commands that have a plan.
const PLANNED: &str = "apply, kill, pause, reinstall, restart, restore, rm, stop, upgrade, snapshot restore, \
    cluster harden, cluster leave, cluster recover, cluster restore, cluster rm, cluster rotate, cluster stop";

/// The commands that stop no machine and delete none. A group's name stands for its commands.
const OTHERS: &str = "active, clone, completion, config, console, create, dashboard, deploy, df, discovery, doctor, \
    driver, env, etcdctl, export, fleetctl, gc, image, import, inspect, ip, kubeconfig, kvctl, logs, ls, manual, \
    migrate, monitoring, mount, port, provision, prune, pxe, regenerate-certs, relocate, rename, resume, scp, set, \
    snapshots, ssh, ssh-config, start, status, swarm, url, use, version, volume, \
    snapshot create, snapshot ls, snapshot rm, \
    cluster address, cluster audit, cluster backup, cluster backups, cluster cert, cluster create, cluster export, \
    cluster hand-over, cluster join, cluster kubernetes, cluster login, cluster logout, cluster ls, \
    cluster port, cluster recovery-key, cluster show, cluster start, cluster status, cluster support-bundle, \
    cluster token, cluster updates, cluster user";

/// The calls that stop a machine or destroy its data.
const DISRUPTIVE_CALLS: [&str; 7] = [
    "driver.stop(",
    "driver.restart(",
    "driver.kill(",
    "driver.pause(",
    "driver.replace_disk(",
    ".remove_resources(",
    ".erase(",
];

/// The files that make such a call without a plan of their own, each with the reason.
const EXCEPTIONS: [(&str, &str); 6] = [
    ("commands/upgrade/direct.rs", "`upgrade` has approved the plan"),
    ("commands/upgrade/diskless.rs", "`upgrade` has approved the plan"),
    ("aftermath/leftovers.rs", "it finishes an approved removal"),
    ("commands/create/undo.rs", "the same command has created the machine"),
    ("commands/driver.rs", "the same command has created the machine"),
    (
        "machine-cluster/src/join.rs",
        "a local machine restarts to be connected, before it has workloads of the cluster",
    ),
];

#[test]
fn every_command_has_a_plan_or_needs_none() {
    fn walk(command: &clap::Command, path: &str, planned: &mut Vec<String>) {
        for child in command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help") {
            let path = format!("{path} {}", child.get_name()).trim().to_owned();
            if PLANNED.split(", ").any(|it| it == path) {
                for flag in ["yes", "dry-run"] {
                    let has_flag = child.get_arguments().any(|it| it.get_long() == Some(flag));
                    assert!(has_flag, "`{path}` lacks --{flag}");
                }
                planned.push(path);
            } else if !OTHERS.split(", ").any(|it| it == path) {
                assert!(child.has_subcommands(), "decide whether `{path}` needs a plan, and list it here");
                walk(child, &path, planned);
            }
        }
    }
    let mut planned = Vec::new();
    walk(&rmachine::command(), "", &mut planned);
    assert_eq!(planned.len(), PLANNED.split(", ").count(), "{planned:?}");
}

#[test]
fn only_code_with_a_plan_stops_or_deletes_machines() {
    let area = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = ["rmachine/src", "machine-cluster/src"].into_iter().flat_map(|it| files(&area.join(it)));
    let mut unplanned = Vec::new();
    for (path, bytes) in sources {
        let text = String::from_utf8_lossy(&bytes);
        if DISRUPTIVE_CALLS.iter().any(|call| text.contains(call)) && !text.contains(".approve(") {
            unplanned.push(path);
        }
    }
    for (file, reason) in EXCEPTIONS {
        let index = unplanned.iter().position(|path| path.ends_with(file));
        unplanned.remove(index.unwrap_or_else(|| panic!("{file} needs no exception any more ({reason})")));
    }
    assert_eq!(unplanned, Vec::<PathBuf>::new(), "call `Plan::approve` first");
}

#[test]
fn a_dry_run_prints_the_plan_and_changes_nothing() {
    let here = Workstation::new();
    here.create_none("web");
    here.ok(&["cluster", "create", "demo"]);
    let stored = || ["machines", "clusters"].map(|directory| files(&here.store().join(directory)));
    let before = stored();
    for (line, plan) in [
        ("rm web", "About to remove web"),
        ("rm -f web", "About to remove web"),
        ("stop web", "About to stop web"),
        ("restart --yes web", "About to restart web"),
        ("kill web", "About to kill web"),
        ("pause web", "About to pause web"),
        ("cluster rm --destroy demo", "About to remove cluster `demo`"),
    ] {
        let printed = here.ok(&Vec::from_iter(line.split(' ').chain(["--dry-run"])));
        assert!(printed.starts_with(plan), "`{line}` printed {printed:?}");
        assert!(stored() == before, "`{line}` has changed the storage path");
    }
}

#[test]
fn one_wrong_name_keeps_the_other_machines() {
    let here = Workstation::new();
    here.create_none("web");
    let refused = here.run(&["rm", "--yes", "web", "wbe"]);
    assert!(refused.code == 1 && refused.err.contains("no machine was removed"), "{}", refused.err);
    assert_eq!(here.ok(&["ls", "-q"]), "web\n");
    here.ok(&["rm", "-f", "web", "wbe"]);
    assert_eq!(here.ok(&["ls", "-q"]), "");
}

/// Reads all files below a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            let bytes = fs::read(&path).unwrap();
            found.insert(path, bytes);
        }
    }
    found
}
