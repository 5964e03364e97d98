//! Tests the dashboard on a member's port, using browsers with client certificates.

use dashboard_tests::Browser;
use fleet_join::Holder;
use serde_json::json;
use swarm_tests::Node;

use crate::cluster::confirm;
use crate::site::{Site, machine_id};

const MEMBER: &str = "https://192.168.77.1:49153";

/// Starts a browser with a client certificate that is imported as the manual describes. The certificate is preselected,
/// so that the browser does not prompt.
fn browser_of(site: &Site, node: &Node, holder: Holder) -> Browser {
    site.certify_user("user", holder);
    let choice = json!({"auto_select_certificate": {format!("{MEMBER},*"): {"setting": {"filters": [{}]}}}});
    node.must(&format!(
        "set -e; mkdir -p .pki/nssdb profile/Default; cp {}/*.pem .
         openssl pkcs12 -export -in cert.pem -inkey key.pem -out user.p12 -passout pass:test
         certutil -d sql:.pki/nssdb -N --empty-password
         openssl s_client -connect {} -CAfile ca.pem -verify_return_error < /dev/null | openssl x509 -out machine.pem
         certutil -d sql:.pki/nssdb -A -n machine -t P,, -i machine.pem
         pk12util -d sql:.pki/nssdb -i user.p12 -W test
         echo '{}' > profile/Default/Preferences",
        site.path("user").display(),
        MEMBER.trim_start_matches("https://"),
        json!({"profile": {"content_settings": {"exceptions": choice}}}),
    ));
    Browser::start(node)
}

#[test]
fn a_member_serves_the_page_by_role() {
    let Some(site) = Site::cluster(2, "kvd fleetd") else { return };
    site.nodes[0].wait_for("docker node ls | grep -c Ready", "2");
    site.write("job@.service", "[Service]\nExecStart=/bin/sleep 9999\n");
    site.run("fleetctl submit $SITE/job@.service; fleetctl autoscale job@ --min 1 --max 2 --cpu 70");
    let container = site.nodes[1]
        .must("docker run -d --name remote --stop-signal KILL busybox sh -c 'echo hello; sleep 9999'");
    let inspect = format!("api/engine/{}/containers/{container}/json", machine_id(2));

    let administrator = browser_of(&site, &site.nodes[0], Holder::Admin);
    let tab = administrator.open(MEMBER);
    tab.sees(".title", "2 machines.*1 container.*store 2 of 2");
    tab.click(".chip", "remote");
    tab.click("#panel a", "Log");
    tab.sees(".log", "hello");
    confirm(&tab, "Stop");
    tab.sees(".panel-state", "stopped");
    tab.click("tr a.name", "node2");
    confirm(&tab, "Drain");
    assert_eq!([tab.status_of("GET", &inspect), tab.status_of("GET", "api/keys")], [200, 200]);
    let entry = json!({"time": 1, "user": "ops", "source": "", "machine": "", "action": "log in", "refusal": "too late"});
    site.run(&format!("rmachine kvctl put /_rmachine/cluster/audit/refused/1 '{entry}'"));
    tab.click("#views a", "Audit");
    tab.sees("tr", "ops.*refused: log in");

    let status = |flags: &str, path: &str| {
        site.run(&format!("curl -s --cacert ca.pem -o body -w '%{{http_code}}' {flags} {MEMBER}{path}"))
    };
    for path in ["/dashboard/", "/fleet/v1/machines", "/containers/json"] {
        assert_eq!(status("", path), "403", "{path}");
        assert_eq!(status("--cert identity.pem", path), "200", "{path}");
        assert_eq!(status("--cert identity.pem -H 'Origin: https://other.example'", path), "403", "{path}");
    }

    let reader = browser_of(&site, &site.nodes[1], Holder::ReadOnly);
    let tab = reader.open(MEMBER);
    tab.click("tr", "node2.*(drained|low on disk)");
    tab.sees("#panel", "fleetctl undrain node2");
    tab.sees_no("button", "Undrain");
    tab.click("#views a", "Events");
    tab.sees("tr", "job@.service.*scaled 0 → 1");
    tab.sees_no("body", "remote");
    for (method, path) in [("GET", &*inspect), ("GET", "api/keys"), ("DELETE", "/fleet/v1/drain/2")] {
        assert_eq!(tab.status_of(method, path), 403, "{path}");
    }
}
