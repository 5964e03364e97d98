//! Compares the table with the sources of the routers, and with the manual.

use super::*;

macro_rules! source {
    ($path:literal) => {
        include_str!(concat!("../../../../../", $path))
    };
}

fn quoted(text: &str) -> Vec<&str> {
    text.split('"').skip(1).step_by(2).collect()
}

/// The patterns of the `match` arms that begin with a parenthesis.
fn arms(source: &str) -> Vec<&str> {
    let patterns =
        source.lines().filter_map(|line| Some(line.trim().strip_prefix('(')?.split_once(") =>")?.0));
    let patterns: Vec<&str> = patterns.collect();
    assert!(patterns.len() > 5, "the router has another form now");
    patterns
}

fn assert_listed(api: Api, method: &str, path: &str) {
    let mut routes = ROWS.iter().filter(|row| row.api == api).flat_map(Row::routes);
    let is_listed = routes.any(|it| it.0 == method && it.1.replace("**", "*") == path);
    assert!(is_listed, "{method} {path} has no row in access-core's table");
}

#[test]
fn every_route_of_the_engine_has_a_row() {
    let lines =
        source!("engine/engined/src/api/routes.rs").lines().filter(|it| it.starts_with("    route!("));
    let routes: Vec<_> = lines.map(quoted).collect();
    assert!(routes.len() > 80);
    // The swarm's own router has the methods for which `*` stands.
    for route in routes.iter().filter(|route| route[0] != "*") {
        let path = route[1].replace("{name}", "*").replace("{path}", "*");
        assert_listed(Api::Docker, route[0], &format!("/{}", path.trim_matches('/')));
    }
}

#[test]
fn every_route_of_the_swarm_the_dashboard_and_the_users_has_a_row() {
    for (api, base, source) in [
        (Api::Docker, "", source!("fleetd/swarm/swarm-control/src/api/mod.rs")),
        (Api::Fleet, "/dashboard", source!("fleetd/dashboard/src/routes/mod.rs")),
        (Api::Fleet, "access", source!("fleetd/fleetd/src/api/users.rs")),
    ] {
        for (methods, segments) in arms(source).into_iter().filter_map(|arm| arm.split_once('[')) {
            let segments = segments.split(',').map(|segment| quoted(segment).pop().unwrap_or("*"));
            let path = format!("{base}/{}", Vec::from_iter(segments).join("/"));
            // A login needs a token instead of a role.
            if path != "access/login" {
                quoted(methods).iter().for_each(|method| assert_listed(api, method, &path));
            }
        }
    }
}

#[test]
fn every_resource_of_fleet_has_a_row() {
    for arm in arms(source!("fleetd/fleetd/src/api/mod.rs")).into_iter().filter(|arm| arm.starts_with('"')) {
        let resource = quoted(arm).join("/");
        let mut routes = ROWS.iter().filter(|row| row.api == Api::Fleet).flat_map(Row::routes);
        assert!(
            routes.any(|(_, path)| path.starts_with(&resource)),
            "{resource} has no row in access-core's table"
        );
    }
}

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
    let mut table =
        format!("| port | requests | `read` | `deploy` | `admin` | a worker |\n|{}\n", " --- |".repeat(6));
    for row in ROWS {
        let port = match row.api {
            Api::Docker => "49153, Docker",
            Api::Fleet => "49153, fleet",
            Api::Store => "2379",
            Api::Peers => "2380",
            Api::Ssh => "22",
        };
        let cells = [Read >= row.role, Deploy >= row.role, Admin >= row.role, row.is_open_to_workers];
        table += &format!(
            "| {port} | {} | {} |\n",
            row.summary,
            cells.map(|it| if it { "yes" } else { "no" }).join(" | ")
        );
    }
    assert!(source!("docs/reference/security.md").contains(&table), "security.md needs this table:\n{table}");
}
