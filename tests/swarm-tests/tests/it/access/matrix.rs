//! Every row of `access_core::table` with every kind of credential, by curl and ssh.

use access_core::Role;
use access_core::table::{Api, ROWS, Row};
use swarm_tests::users::User;

use super::{MANAGER, SSH, Team, WORKER};

/// These answers do not end by themselves.
const STREAMS: [&str; 3] = ["events", "/dashboard/api/rows", "/dashboard/api/watch"];

#[derive(Clone, Copy)]
enum Rights {
    Of(Role),
    Worker,
    None,
}

#[test]
fn each_credential_opens_its_rows_of_the_table_and_no_others() {
    let Some(team) = Team::start() else { return };
    // An older cluster takes a worker's units until it has a secret.
    team.manager.must("echo a | docker secret create a -");
    let admin = team.first_administrator();
    let expired = admin.add("expired", "--role admin --expires 20s");
    let removed = admin.add("removed", "--role admin");
    admin.must("rmachine cluster user rm prod removed");
    let worker = machine(&team, "worker", &team.worker.dir().join("var/lib/fleet/tls"));
    team.manager.must(&format!(
        "fleetctl join --dir guest --id guest --token $(docker swarm join-token -q worker) {MANAGER}:49153 && fleetctl remove guest"
    ));
    let former = machine(&team, "removed-machine", &team.manager.dir().join("guest"));

    let mut wrong = compare(&admin, Rights::Of(Role::Admin));
    wrong.extend(compare(&admin.add("deploy", "--role deploy"), Rights::Of(Role::Deploy)));
    wrong.extend(compare(&admin.add("read", "--role read"), Rights::Of(Role::Read)));
    wrong.extend(compare(&worker, Rights::Worker));
    admin.wait_for("rmachine cluster user ls prod | grep -c 'workstation *expired'", "1");
    for ended in [&removed, &former, &expired] {
        wrong.extend(compare(ended, Rights::None));
    }
    let tokens = format!(
        "curl -sk --cert $KEYS/cert.pem --key $KEYS/key.pem https://{MANAGER}:49153/fleet/v1//join/tokens"
    );
    assert!(worker.must(&tokens).contains("doubled slash"));

    team.manager.must("docker swarm ca --rotate --quiet");
    for node in [&team.manager, &team.worker] {
        node.wait_for("grep -c rmachine-user ~root/.ssh/authorized_keys", "0");
    }
    wrong.extend(compare(&admin, Rights::None));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// A machine's certificate in the place of a user's.
fn machine<'a>(team: &'a Team, name: &'a str, keys: &std::path::Path) -> User<'a> {
    team.desk.must(&format!("mkdir users/{name}"));
    let holder = User { desk: &team.desk, name };
    holder.must(&format!("mkdir -p $KEYS; cp {keys:?}/*.pem $KEYS"));
    holder
}

/// A line for each answer that differs from the table.
fn compare(holder: &User<'_>, rights: Rights) -> Vec<String> {
    let mut wrong = Vec::new();
    for row in ROWS {
        let is_allowed = match rights {
            Rights::Of(role) => role >= row.role,
            Rights::Worker => row.is_open_to_workers,
            Rights::None => false,
        };
        for line in clients(row) {
            let output = holder.must(&line);
            assert_eq!(output.lines().count(), row.routes().count(), "{output}");
            for ((method, path), answer) in row.routes().zip(output.lines()) {
                // Without a status, the handshake or the tunnel failed, unless curl's exit code is that of a timeout.
                let is_refused = answer.starts_with("403 ") || answer.starts_with("000 ");
                if is_refused == is_allowed || answer.starts_with("000 28 ") {
                    wrong.push(format!("{}: {method} {path}: {answer}", holder.name));
                }
            }
        }
    }
    wrong
}

/// For each way to a row's API, a line of shell that prints a status for each route.
fn clients(row: &Row) -> Vec<String> {
    // Servers are not checked, so that only they can refuse.
    const DIRECT: &str = "-k --cert $KEYS/cert.pem --key $KEYS/key.pem";
    match row.api {
        Api::Docker => {
            // The engine then refuses the version, instead of doing what an administrator may request.
            let version = if row.role == Role::Admin { "v1.1" } else { "v1.41" };
            let tunnel = format!(
                "-p -x https://{WORKER}:49153 --proxy-insecure --proxy-cert $KEYS/cert.pem --proxy-key $KEYS/key.pem"
            );
            vec![
                curl(row, DIRECT, &format!("https://{MANAGER}:49153/{version}")),
                curl(row, &tunnel, &format!("http://engine:0/{version}")),
            ]
        }
        Api::Fleet => vec![curl(row, DIRECT, &format!("https://{MANAGER}:49153"))],
        Api::Store => vec![curl(row, DIRECT, &format!("https://{MANAGER}:2379"))],
        Api::Peers => vec![curl(row, DIRECT, &format!("https://{MANAGER}:2380"))],
        Api::Ssh => {
            [MANAGER, WORKER].map(|host| format!("{SSH} {host} echo 200 {host} || echo 403 {host}")).into()
        }
        other => panic!("{other:?} needs a client here"),
    }
}

fn curl(row: &Row, flags: &str, base: &str) -> String {
    let request = |(method, pattern): (&str, &str)| {
        let prefix = if pattern.starts_with('/') { "" } else { "/fleet/v1/" };
        let path = pattern.replace("**", "*").replace('*', "absent");
        let query = if pattern == "/events" { "?until=1" } else { "" };
        let seconds = if STREAMS.contains(&pattern) { 2 } else { 30 };
        let method = match method {
            "HEAD" => "-I".to_owned(),
            "GET" | "DELETE" => format!("-X {method}"),
            _ => format!(r#"-X {method} --json '{{"key":"YQ==","Driver":"overlay"}}'"#),
        };
        format!(
            "-s --http1.1 -m {seconds} -o /dev/null -w '%{{http_code}} %{{exitcode}} %{{url}}\\n' {flags} {method} '{base}{prefix}{path}{query}'"
        )
    };
    format!("curl {} || true", Vec::from_iter(row.routes().map(request)).join(" --next "))
}
