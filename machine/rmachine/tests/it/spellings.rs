//! Tests what all commands share: the current cluster, `--json`, and the former spellings of both.

use std::fs;

use serde_json::{Value, json};

use crate::{SILENT, Workstation};

fn json_of(here: &Workstation, line: &str) -> Value {
    let printed = here.ok(&Vec::from_iter(line.split(' ')));
    serde_json::from_str(&printed).unwrap_or_else(|error| panic!("`{line}` printed {printed:?}: {error}"))
}

#[test]
fn a_command_acts_on_the_only_cluster_or_on_that_of_dockers_machine() {
    let here = Workstation::new();
    assert!(here.run(&["cluster", "show"]).err.contains("there is no cluster"));
    here.ok(&["cluster", "create", "prod"]);
    let prod = json_of(&here, "cluster show");
    here.ok(&["cluster", "create", "test"]);
    let test = json_of(&here, "cluster show --cluster test");
    assert_ne!(prod, test);
    assert_eq!(json_of(&here, "cluster show prod"), prod);
    let refused = here.run(&["cluster", "show"]);
    assert!(refused.code == 1 && refused.err.contains("rmachine use --cluster NAME"), "{}", refused.err);

    here.create_none("web");
    let dir = here.store().join("machines/web");
    let mut record: Value = serde_json::from_slice(&fs::read(dir.join("config.json")).unwrap()).unwrap();
    record["HostOptions"]["Cluster"] = "test".into();
    fs::write(dir.join("config.json"), record.to_string()).unwrap();
    let in_shell_of_web = |words: &[&str]| {
        here.command(words).env("DOCKER_HOST", SILENT).env("DOCKER_CERT_PATH", &dir).output().unwrap()
    };
    let shown = in_shell_of_web(&["cluster", "show"]);
    assert_eq!(serde_json::from_slice::<Value>(&shown.stdout).unwrap(), test);
    assert!(String::from_utf8_lossy(&shown.stderr).contains("the current cluster is `test`"));
    assert!(!in_shell_of_web(&["cluster", "rm", "--destroy", "--yes"]).status.success());
    assert_eq!(here.ok(&["cluster", "ls", "-q"]), "prod\ntest\n");
}

#[test]
fn lists_and_plans_print_one_json_value() {
    let here = Workstation::new();
    here.create_none("web");
    here.ok(&["cluster", "create", "demo"]);
    for list in ["ls", "cluster ls", "image ls", "port ls web", "snapshot ls web", "driver ls", "pxe ls"] {
        assert!(json_of(&here, &format!("{list} --json")).is_array(), "{list}");
    }
    assert_eq!(json_of(&here, "cluster ls --format json"), json_of(&here, "cluster ls --json"));
    assert_eq!(json_of(&here, "status web --json")["Name"], "web");

    assert_eq!(json_of(&here, "rm web --dry-run --json")["Steps"][0], "About to remove web");
    let empty = json!({ "Steps": [], "Effects": [], "Notes": [], "Warnings": [] });
    for command in ["gc", "prune"] {
        assert_eq!(json_of(&here, &format!("{command} --dry-run --json")), empty, "{command}");
    }
    assert_eq!(here.run(&["rm", "--yes", "--json", "web"]).code, 1);
    assert_eq!(here.ok(&["ls", "-q"]), "web\n");
}
