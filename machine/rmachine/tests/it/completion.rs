//! Tests bash completion by running the generated script with the variables that bash sets when Tab is pressed.

use std::path::Path;
use std::process::Command;

use crate::{Workstation, decode_output};

/// Returns what bash would offer for this unfinished line.
fn offered(here: &Workstation, line: &str) -> String {
    let program = Path::new(env!("CARGO_BIN_EXE_rmachine"));
    let path = format!("{}:/usr/bin:/bin", program.parent().expect("its directory").display());
    // bash passes only the part of the word that follows the last word-break character.
    let current = line.rsplit([' ', ':', '=']).next().unwrap_or_default();
    let script = "source <(rmachine completion bash); COMP_LINE=$1 COMP_POINT=${#1}; compopt() { :; }
        _rmachine rmachine \"$2\" ''; printf '%s ' \"${COMPREPLY[@]}\"";
    let output = Command::new("bash")
        .args(["--norc", "-c", script, "bash", line, current])
        .env_clear()
        .envs([("PATH", path.as_str()), ("HOME", "/nonexistent")])
        .env("RMACHINE_STORAGE_PATH", here.store())
        .current_dir(here.store())
        .output()
        .expect("bash runs");
    let result = decode_output(output);
    assert_eq!(result.err, "", "{line}");
    result.out.trim().to_owned()
}

#[test]
fn tab_completes_commands_flags_and_names() {
    let here = Workstation::new();
    assert_eq!(offered(&here, "rmachine ssh "), "", "an empty store is no reason for a complaint");
    here.create_none("web");
    here.create_none("db");
    here.ok(&["cluster", "create", "demo"]);
    std::fs::write(here.store().join("note.txt"), "").expect("written");
    for (line, expected) in [
        ("rmachine cr", "create"),
        ("rmachine ssh ", "db web"),
        ("rmachine ssh w", "web"),
        ("rmachine rm web ", "db"),
        ("rmachine create ", ""),
        ("rmachine create --driv", "--driver"),
        ("rmachine status --cluster ", "demo"),
        ("rmachine status --cluster=d", "demo"),
        ("rmachine cluster rm --cluster ", "demo"),
        ("rmachine scp n", "note.txt"),
        ("rmachine scp w", "web:"),
        ("rmachine -s /nonexistent ssh ", ""),
        ("rmachine completion z", "zsh"),
    ] {
        assert_eq!(offered(&here, line), expected, "{line}");
    }
}

#[test]
fn every_machine_that_matches_is_offered() {
    let here = Workstation::new();
    for n in 0..30 {
        here.create_none(&format!("m{n}"));
    }
    let store = here.store().display().to_string();
    let words = here.run(&["complete-words", "-s", &store, "ssh", "m"]);
    assert_eq!((words.code, words.out.lines().count()), (0, 30), "{}", words.err);
}

#[test]
fn a_wrong_word_may_lead_to_a_command_of_another_program() {
    let here = Workstation::new();
    for (word, right) in [("secret", "kvctl put --secret"), ("nodes", "fleetctl list-machines")] {
        let output = here.run(&[word]);
        assert!(output.err.contains(&format!("`rmachine {right}`")), "{}", output.err);
    }
}
