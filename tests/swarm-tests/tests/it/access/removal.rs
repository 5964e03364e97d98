//! Tests that a removed administrator loses access, including on open connections, on a machine that was off, after a
//! restore, and while the store is down.

use std::time::{Duration, Instant};

use access_core::users::KEY;
use swarm_tests::machines::boot;
use swarm_tests::users::User;

use super::{CURL, DOCKER, ETCDCTL, MANAGER, SSH, Team, WORKER};

#[test]
fn a_removed_administrator_stays_out_and_the_last_one_gets_in() {
    let Some(team) = Team::start() else { return };
    let ana = team.first_administrator();
    let [bob, cy] = ["bob", "cy"].map(|name| ana.add(name, "--role admin"));
    ana.must(&format!("{ETCDCTL} get --print-value-only {KEY} >backup"));
    open_connections_end(&ana, &bob);
    let watch =
        format!(r#"{CURL} -m 60 -d '{{"create_request":{{"key":"YQ=="}}}}' https://{MANAGER}:2379/v3/watch"#);
    let brief = ana.add("brief", "--role admin --expires 30s");
    brief.wait_for(&format!("{SSH} {WORKER} true"), "");
    brief.must(&format!("({SSH} {WORKER} 'echo in; sleep 999' || touch ended) >shell 2>&1 </dev/null &"));
    brief.wait_for("grep -x in shell", "in");
    let output = brief.must(&format!("{watch} || echo exit $?"));
    assert!(output.contains("created") && !output.ends_with("exit 28"), "an expiry ends a watch: {output}");
    team.worker.wait_for("grep -c '^# expired' ~root/.ssh/authorized_keys", "1");
    brief.must("test ! -e ended");
    ana.must("rmachine cluster user rm prod brief");
    brief.wait_for("test -e ended", "");

    team.worker.power_off();
    let output = ana.must("rmachine cluster user rm prod cy 2>&1");
    assert!(output.contains("`node2` has not confirmed") && !output.contains("`node1`"), "{output}");
    ana.refuses("rmachine cluster user rm prod ana", "last administrator");
    // Imitate a restore, which brings back the old list of users and drops the revocations.
    ana.must(&format!(
        "{ETCDCTL} put {KEY} <backup; {ETCDCTL} del --prefix /_coreos.com/fleet/join/revoked/"
    ));
    team.worker.power_on();
    boot(&team.worker);
    team.start_openssh();
    team.worker.wait_for("grep -o '[^ ]*$' ~root/.ssh/authorized_keys", "rmachine-user=ana");
    cy.refuses("rmachine cluster user ls prod", "user `cy` was removed");
    assert_eq!(cy.must(&format!("{CURL} https://{MANAGER}:2379/version || echo closed")), "closed");

    team.manager.must("systemctl stop kv; systemctl restart fleet");
    ana.wait_for(
        "eval $(rmachine env --shell sh node1); docker images --format '{{.Repository}}'",
        "busybox",
    );
    cy.refuses(&format!("{DOCKER} images"), "user `cy` was removed");
    for host in [MANAGER, WORKER] {
        ana.must(&format!("{SSH} {host} true"));
        cy.refuses(&format!("{SSH} {host} true"), "Permission denied");
    }
    assert_eq!(ana.must("rmachine ssh node1 hostname"), "node1");
}

fn open_connections_end(ana: &User<'_>, bob: &User<'_>) {
    let streams = [
        format!("{DOCKER} events --since 1"),
        "eval $(rmachine env --shell sh node2); docker events --since 1".to_owned(),
        format!("{CURL} https://{MANAGER}:49153/dashboard/api/rows"),
        format!(r#"{CURL} -d '{{"create_request":{{"key":"YQ=="}}}}' https://{MANAGER}:2379/v3/watch"#),
        "rmachine ssh node1 'echo in; sleep 999'".to_owned(),
        format!("{SSH} {WORKER} 'echo in; sleep 999'"),
    ];
    let mut clients = Vec::new();
    for (index, stream) in streams.iter().enumerate() {
        clients.push(bob.desk.command(&bob.line(&format!("{stream} >stream{index}"))).spawn().unwrap());
        bob.wait_for(&format!("test -s stream{index}"), "");
    }
    assert!(clients.iter_mut().all(|client| client.try_wait().unwrap().is_none()));
    let start = Instant::now();
    let output = ana.must("rmachine cluster user rm prod bob 2>&1");
    assert!(!output.contains("warning"), "{output}");
    for (stream, mut client) in streams.iter().zip(clients) {
        client.wait().unwrap();
        assert!(start.elapsed() < Duration::from_secs(10), "{stream} ended after {:?}", start.elapsed());
    }
    println!("all connections had ended after {:?}", start.elapsed());
}
