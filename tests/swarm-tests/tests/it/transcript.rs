//! Compares the results of the same commands and requests on two Docker 20.10 nodes and on two of our nodes.
//!
//! Each file in `transcript/` holds shell commands and Docker's responses. `SWARM_RECORD=1` records them again. The
//! recordings include the client's output, and were made with client version 28.2.
//!
//! | line | meaning |
//! | --- | --- |
//! | `1$ LINE`, `2$ LINE` | run on the manager or the worker; the indented lines that follow are the output |
//! | `1~ LINE`, `2~ LINE` | repeat until it succeeds |
//! | `! REASON` | we differ on purpose; the indented lines that follow are our output |

use std::fmt::Write as _;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;
use swarm_tests::{Lab, Node, eventually};

const FUNCTIONS: &str = include_str!("transcript/functions.sh");

/// Patterns for output that varies between runs, with their replacements.
static VARYING: LazyLock<[(Regex, &str); 5]> = LazyLock::new(|| {
    [
        (r"\b([0-9a-z]{25}|[0-9a-f]{64})\b", "ID"),
        (r"\d{4}-\d\d-\d\d[T ][\d:.]+", "TIME"),
        (r#""(Index|PID)":[1-9]\d*"#, r#""$1":N"#),
        (r"\b(10\.\d+\.\d+)\.[1-9]\d*/", "$1.N/"),
        (r"\s+", " "),
    ]
    .map(|(pattern, replacement)| (Regex::new(pattern).unwrap(), replacement))
});

#[test]
fn services_behave_as_in_docker() {
    check("services.txt");
}

#[test]
fn nodes_secrets_networks_and_stacks_behave_as_in_docker() {
    check("objects.txt");
}

#[test]
fn plain_requests_are_answered_as_by_docker() {
    check("requests.txt");
}

fn check(file: &str) {
    let Some(lab) = Lab::new() else { return };
    let is_recording = std::env::var_os("SWARM_RECORD").is_some();
    let nodes = if is_recording { reference_swarm(&lab) } else { lab.swarm() };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/transcript").join(file);
    let mut recording = String::new();
    let mut mismatches = 0;
    let script = blocks(&std::fs::read_to_string(&path).unwrap());
    for (index, (line, recorded)) in script.iter().enumerate() {
        let actual = run(&nodes, line).unwrap_or_else(|| recorded.clone());
        let expected = script
            .get(index + 1)
            .filter(|(next, _)| next.starts_with('!'))
            .map_or(recorded, |(_, ours)| ours);
        if !is_recording && actual != *expected {
            println!("{line}\nexpected:\n{expected}actual:\n{actual}");
            mismatches += 1;
        }
        write!(recording, "{line}\n{actual}").unwrap();
    }
    assert_eq!(mismatches, 0);
    if is_recording {
        std::fs::write(path, recording).unwrap();
    }
}

fn reference_swarm(lab: &Lab) -> [Node; 2] {
    let [manager, worker] = [lab.reference_node(), lab.reference_node()];
    manager.init();
    worker.join(&manager, "worker");
    manager.wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady");
    [manager, worker]
}

/// Splits a transcript into pairs of an unindented line and the indented lines below it.
fn blocks(text: &str) -> Vec<(String, String)> {
    let mut blocks: Vec<(String, String)> = Vec::new();
    for line in text.lines() {
        match blocks.last_mut() {
            Some((_, output)) if line.starts_with(' ') => writeln!(output, "{line}").unwrap(),
            _ => blocks.push((line.to_owned(), String::new())),
        }
    }
    blocks
}

/// Runs a transcript line and returns its output, or `None` if the line is not a command.
fn run(nodes: &[Node; 2], line: &str) -> Option<String> {
    let (prompt, command) = line.split_once(' ')?;
    let node = &nodes[prompt.strip_suffix(['$', '~'])?.parse::<usize>().ok()? - 1];
    let script = format!("exec 2>&1\n{FUNCTIONS}\n{command}");
    if prompt.ends_with('~') {
        eventually(line, || node.shell(&script).status.success());
        return None;
    }
    let output = node.shell(&script);
    let status = if output.status.success() { String::new() } else { output.status.to_string() };
    let text = format!("{}\n{status}", String::from_utf8_lossy(&output.stdout));
    Some(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(normalise).collect())
}

fn normalise(line: &str) -> String {
    let sorted = serde_json::from_str(line).map_or(line.to_owned(), |mut json: serde_json::Value| {
        json.sort_all_objects();
        json.to_string()
    });
    let stable = VARYING
        .iter()
        .fold(sorted, |line, (pattern, replacement)| pattern.replace_all(&line, *replacement).into_owned());
    format!("    {stable}\n")
}
