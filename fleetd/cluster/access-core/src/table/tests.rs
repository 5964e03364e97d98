//! Checks the order of the rows, and compares them with the manual.

use super::*;

#[test]
fn no_row_is_hidden_by_an_earlier_one() {
    for row in ROWS {
        for (method, pattern) in row.routes() {
            let found = find(row.api, method, &pattern.replace("**", "a/b").replace('*', "a"));
            assert_eq!(found.map(|it| it.summary), Some(row.summary), "{method} {pattern}");
        }
    }
}

#[test]
fn what_is_not_listed_is_refused() {
    for path in ["/new", "/volumes/../swarm", "//swarm", "/services/a/b", "/containers/json/export", ""] {
        let refusal = format!("the role `deploy` does not allow GET {path}: that needs the role `admin`");
        assert_eq!(permit(Deploy, Api::Docker, "GET", path), Err(refusal));
    }
}

#[test]
fn the_manual_has_this_table() {
    let titles = "| port | requests | `read` | `deploy` | `admin` | the creator | a worker |";
    let mut table = format!("{titles}\n|{}\n", " --- |".repeat(7));
    for row in ROWS {
        let ports = Vec::from_iter(row.api.ports().iter().map(u16::to_string)).join(", ");
        let kind = if row.api == Api::Docker { "Docker: " } else { "" };
        let [read, deploy, admin] = [Read, Deploy, Admin].map(|role| row.is_open_to(role));
        let cells = [read, deploy, admin, row.is_open_to_creator, row.is_open_to_workers];
        let cells = cells.map(|it| if it { "yes" } else { "no" }).join(" | ");
        table += &format!("| {ports} | {kind}{} | {cells} |\n", row.summary);
    }
    let manual = include_str!("../../../../../docs/reference/security.md");
    assert!(manual.contains(&table), "security.md needs this table:\n{table}");
}
