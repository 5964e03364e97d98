//! Tests JSON-RPC drivers that misbehave. The system tests boot machines with a working driver, the manual's example.

use machine_testbed::write_program;

use super::Home;

/// Installs a driver whose `create` runs this shell command, and that logs its requests.
fn with_driver(create: &str) -> Home {
    let home = Home::new();
    let script = r#"#!/bin/sh
        read -r request; echo "$request" >> requests
        result() { echo "{\"jsonrpc\": \"2.0\", \"id\": 1, \"result\": $1}"; }
        case $request in
            *'"describe"'*) result '{"protocol": 1, "flags": [{"name": "sh-size", "default": 1}]}';;
            *'"create"'*) CREATE;;
            *'"status"'*) result '{"state": "on"}';;
            *'"list_resources"'*) result '[{"kind": "disk", "id": "7", "name": "old", "machine": "ID"}]';;
            *) result null;;
        esac"#;
    let script = script.replace("ID", &uuid::Uuid::nil().to_string()).replace("CREATE", create);
    write_program(&home.path("rmachine-driver-sh"), &script);
    home
}

fn last_request(home: &Home) -> serde_json::Value {
    serde_json::from_str(crate::read(&home.path("requests")).lines().last().unwrap()).unwrap()
}

#[test]
fn a_failed_create_is_explained_and_removed() {
    let error = r#"echo '{"jsonrpc": "2.0", "id": 1, "error": {"code": 1, "message": "full", "data": {"hint": "pay"}}}'"#;
    for (create, message) in [
        (error, "error: sh: create: full\nhint: pay"),
        ("echo hello", "answered create with `hello`"),
        ("echo trace >&2; exit 4", "exited during create (exit status: 4)\n  | trace"),
        ("exec /bin/sleep 60", "did not finish create within 4 s"),
        ("result null", "invalid result of status: unknown variant `on`"),
    ] {
        let mut home = with_driver(create);
        home.variables.push(("RMACHINE_DRIVER_TIMEOUT", "4".into()));
        home.fails("create -d sh --sh-size 3 web", 1, message);
        let request = last_request(&home);
        assert!(request["method"] == "remove" && request["params"]["flags"]["sh-size"] == 3, "{request}");
        assert_eq!(home.ok("ls -q"), "");
    }
}

#[test]
fn driver_check_names_the_case_and_gc_uses_the_drivers_list() {
    let home = with_driver("exit 1");
    home.fails("driver check sh --sh-size 2", 1, "check \"create is idempotent\" failed");
    assert_eq!(home.ok("gc -d sh --all-stores -y"), "disk old (7)");
    assert_eq!(last_request(&home)["params"]["resource"]["id"], "7");
}
