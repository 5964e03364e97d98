//! Finds the routes in the source code of all routers, so that the test fails if a new route has no row in
//! `access_core::table`.

use std::fs;
use std::path::Path;

use access_core::table::{Api, ROWS, Row};

const METHODS: [&str; 6] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];

#[test]
fn every_route_has_a_row() {
    check();
}

pub(super) fn check() {
    check_engine();
    check_arms();
    check_fleet();
    check_store();
    let kubed = source("fleetd/kubernetes/kubed/src/peer/server.rs");
    for request in some(kubed.split("Request::").skip(1)) {
        let name = request.split(|it: char| !it.is_alphanumeric()).next().unwrap();
        assert_listed(Api::Kubed, "SEND", &name.to_lowercase());
    }
}

fn check_engine() {
    let text = source("engine/engined/src/api/routes.rs");
    let routes = some(text.lines().filter(|it| it.starts_with("    route!(")).map(quoted));
    // Skip routes with the method `*`, because the swarm's own router lists their actual methods.
    for route in routes.iter().filter(|route| route[0] != "*") {
        let path = route[1].replace("{name}", "*").replace("{path}", "*");
        assert_listed(Api::Docker, route[0], &format!("/{}", path.trim_matches('/')));
    }
}

/// Checks that the table lists the routes of the `match`-based routers. Those routers match on a request's method and
/// path segments.
fn check_arms() {
    for (api, base, file) in [
        (Api::Docker, "", "fleetd/swarm/swarm-control/src/api/mod.rs"),
        (Api::Fleet, "/dashboard", "fleetd/dashboard/src/routes/mod.rs"),
        (Api::Fleet, "/swarm-node", "fleetd/fleetd/src/swarm/peers.rs"),
        (Api::Fleet, "access", "fleetd/fleetd/src/api/users.rs"),
        (Api::Fleet, "updates", "fleetd/cluster/fleet-lock/src/routes.rs"),
        (Api::Fleet, "join", "fleetd/fleetd/src/api/membership.rs"),
        (Api::Fleet, "addresses", "fleetd/fleetd/src/api/addresses.rs"),
        (Api::Fleet, "autoscale", "fleetd/fleetd/src/api/autoscale.rs"),
        (Api::Fleet, "backups", "fleetd/fleetd/src/api/backups.rs"),
        (Api::Store, "/v2/members", "kv/kv-v2/src/members.rs"),
    ] {
        for (methods, segments) in arms(&source(file)).into_iter().filter(|arm| arm.1 != "_") {
            let path = path(base, segments);
            for method in METHODS.into_iter().filter(|it| methods.contains(it)) {
                assert_listed(api, method, &path);
            }
        }
    }
}

fn check_fleet() {
    let router = source("fleetd/fleetd/src/api/mod.rs");
    for (resource, item) in arms(&router).into_iter().filter(|arm| arm.0.starts_with('"')) {
        let resource = resource.trim_matches('"');
        let start = if item.starts_with("Some") { path(resource, item) } else { resource.to_owned() };
        assert_begins_a_route(&[Api::Fleet], "", start.trim_end_matches('*'));
    }
    for rest in some(router.split("path == \"").skip(1)) {
        assert_listed(Api::Fleet, "GET", rest.split('"').next().unwrap());
    }
    for resource in ["units", "machines", "rollouts", "images"] {
        let text = source(&format!("fleetd/fleetd/src/api/{resource}.rs"));
        for method in some(METHODS.into_iter().filter(|it| text.contains(&format!("Method::{it}")))) {
            assert_begins_a_route(&[Api::Fleet], method, resource);
        }
    }
}

fn check_store() {
    let methods = source("kv/kv-member/src/grpc/methods.rs");
    for line in some(methods.lines().filter(|it| it.starts_with("    (\""))) {
        assert_listed(Api::Store, "POST", &format!("/v3/{}", quoted(line)[0]));
    }
    for file in ["kv/kv-server/src/http.rs", "kv/kv-server/src/health.rs", "kv/kv-v2/src/lib.rs"] {
        for rest in some(source(file).split("\"/").skip(1)) {
            let path = format!("/{}", rest.split(['"', '{']).next().unwrap());
            // These two strings are keys in the store, not routes.
            if !["/discovery", "/swarm"].contains(&path.as_str()) {
                assert_begins_a_route(&[Api::Store, Api::Peers], "", &path);
            }
        }
    }
}

/// Reads a file of the project, without its tests.
fn source(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    fs::read_to_string(path).unwrap().split("mod tests {").next().unwrap().to_owned()
}

#[track_caller]
fn some<T>(found: impl Iterator<Item = T>) -> Vec<T> {
    let found: Vec<T> = found.collect();
    assert!(!found.is_empty(), "the router has another form now");
    found
}

fn quoted(text: &str) -> Vec<&str> {
    text.split('"').skip(1).step_by(2).collect()
}

/// Finds the `match` arms in `source` whose pattern is a pair, and returns the text of each pair's two elements.
fn arms(source: &str) -> Vec<(&str, &str)> {
    some(source.lines().filter_map(|line| {
        let arm = line.trim().strip_prefix('(')?;
        arm.split_once(") if ").or(arm.split_once(") =>"))?.0.split_once(", ")
    }))
}

/// Converts a router's pattern into a path. A variable in the pattern becomes `*`.
fn path(base: &str, pattern: &str) -> String {
    let segments = pattern.split(',').filter(|it| *it != "None").map(|it| quoted(it).pop().unwrap_or("*"));
    segments.filter(|it| !it.is_empty()).fold(base.to_owned(), |path, segment| format!("{path}/{segment}"))
}

fn routes(apis: &[Api]) -> impl Iterator<Item = (&'static str, &'static str)> {
    ROWS.iter().filter(|row| apis.contains(&row.api)).flat_map(Row::routes)
}

fn assert_listed(api: Api, method: &str, path: &str) {
    let is_listed = routes(&[api]).any(|it| it.0 == method && it.1.replace("**", "*") == path);
    assert!(is_listed, "{method} {path} has no row in access-core's table");
}

/// Asserts that a listed route begins with `start`. An empty `method` matches any method.
fn assert_begins_a_route(apis: &[Api], method: &str, start: &str) {
    let is_listed = routes(apis).any(|it| it.0.starts_with(method) && it.1.starts_with(start));
    assert!(is_listed, "{method} {start} has no row in access-core's table");
}
