//! Tests `rmachine dashboard` for a machine without a cluster, covering access control, logs, tabs and the loss of the
//! server.

use dashboard_tests::{Browser, Tab};
use serde_json::json;

use crate::site::Site;

#[test]
fn only_the_holder_of_the_link_is_admitted() {
    let Some(site) = Site::new(1) else { return };
    site.run(r#"printf '#!/bin/sh\necho "$1" >opened' >browser; chmod +x browser"#);
    let link = site.run("BROWSER=./browser setsid -f rmachine dashboard >>log 2>&1; until grep -s http opened; do sleep 0.05; done");
    let (base, token) = link.split_once('#').unwrap();
    let status = |flags: &str, path: &str| {
        site.run(&format!("curl -s -o body -w '%{{http_code}}' {flags} '{base}{path}'"))
    };
    let bearer = |secret: &str| format!("-H 'Authorization: Bearer {secret}'");
    let sign_in = format!("-X POST {}", bearer(token));
    assert_eq!(status("", "api/rows"), "401");
    assert_eq!(status("-X POST", "api/session"), "401");
    assert_eq!(status(&format!("{sign_in} -H 'Host: 127.0.0.1.example'"), "api/session"), "403");
    assert_eq!(status(&format!("{sign_in} -H 'Origin: http://127.0.0.1:1'"), "api/session"), "403");
    assert_eq!(status(&sign_in, "api/session"), "200");
    let session = bearer(site.run("cat body").trim_matches('"'));
    assert_eq!(status(&sign_in, "api/session"), "401", "the token works once");

    let container = format!("api/engine/node1/containers/{}", site.run("docker create busybox"));
    assert_eq!(status(&session, &format!("{container}/json")), "200");
    assert_eq!(status(&session, &format!("{container}/export")), "403");
    for (method, path) in [
        ("POST", &*format!("{container}/start")),
        ("DELETE", &container),
        ("POST", "api/machine/node1/start"),
        ("PUT", "fleet/v1/units/a"),
        ("DELETE", "api/key"),
    ] {
        assert_eq!(status(&format!("-X {method} {session}"), path), "403");
        assert!(site.run("cat body").contains("--write"));
    }
    assert!(site.run("! rmachine dashboard --cluster other 2>&1").contains("no cluster `other`"));
}

#[test]
fn a_machine_without_a_cluster_is_shown() {
    let Some(site) = Site::new(1) else { return };
    let link = site.dashboard("");
    let browser = Browser::start(&site.nodes[0]);
    let base = link.split('#').next().unwrap();
    browser.open(base).sees("#banner", "Open the last link");
    let tab = browser.open(&link);
    tab.sees_problems(0);
    tab.sees("tr", "node1.*(running|low on disk)");
    let requests = "performance.getEntriesByType('resource').map(it => it.name)";
    assert_eq!(tab.eval(&format!("{requests}.filter(url => !url.startsWith({base:?}))")), json!([]));

    site.run("docker run -d --name job busybox sh -c 'echo \"<script>alert(1)</script>\" >&2; exit 3'");
    tab.sees(".problems li", "job.*node1.*exited with code 3");
    tab.sees(".cure code", r"^docker \$\(rmachine config node1\) start job$");
    tab.click(".problems a", "Log");
    tab.sees(".log", r"^<script>alert\(1\)</script>$");
    tab.sees_no("button", "Start");
    site.run("docker rm job");
    tab.sees("#panel", "no longer exists.*job.*removed");
    a_long_log_can_be_paused(&site, &tab);

    for _ in 0..7 {
        browser.open(base).sees("tr", "node1");
    }
    tab.call("Page.bringToFront", json!({}));
    site.write("store/machines/damaged/config.json", "{");
    tab.sees(".problems li", "damaged.*config.json");
    add_killed_machine(&site, "dev");
    tab.sees(".problems li", r"^dev.*It was killed, or it crashed\.\s+rmachine start dev");
    site.nodes[0].kill("rmachine");
    tab.sees("#banner", r"Connection lost.*\d\d:\d\d:\d\d");
    tab.sees("tr", "node1");
    tab.audit();
}

/// Writes the files of a QEMU machine that became ready, reported a warning, and never shut down.
fn add_killed_machine(site: &Site, name: &str) {
    let record = std::fs::read(site.path("store/machines/node1/config.json")).unwrap();
    let mut record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    record["Name"] = json!(name);
    record["DriverName"] = json!("qemu");
    record["Driver"] = json!({
        "IPAddress": "127.0.0.1", "MachineName": name, "SSHUser": "core", "SSHPort": 0, "SSHKeyPath": "",
        "EnginePort": 0, "Memory": 512, "CPU": 1, "DiskSize": 200, "Program": "qemu", "Network": "user",
        "Accel": "tcg", "AccelUsed": "", "AccelReason": "", "Image": "", "Mac": "", "Forwards": [], "Pinned": [],
    });
    let reports = r#"{"type":"ready","uptime_ms":1,"version":"1","addresses":[]}
{"type":"warning","message":"report.service failed"}"#;
    for (file, text) in [("report.log", reports), ("disk.qcow2", ""), ("config.json", &record.to_string())] {
        site.write(&format!("store/machines/{name}/{file}"), text);
    }
}

fn a_long_log_can_be_paused(site: &Site, tab: &Tab<'_>) {
    site.run(
        "docker run -d --name loud busybox sh -c 'mkfifo go; echo ready; cat go; seq 100000; sleep 999'",
    );
    tab.fill("#find", "loud");
    tab.click("a.name", "loud");
    tab.click("#panel a", "Log");
    tab.sees(".log", "ready");
    tab.click("button", "Pause");
    site.run("docker exec loud sh -c ': >go'");
    tab.sees("#panel small", "100,000 new lines");
    tab.sees(".log", "^ready$");
    tab.click("button", "Resume");
    tab.sees(".log", "99999\n100000$");
    tab.fill("#panel input", "95123");
    tab.sees(".log", "^95123$");
    tab.click("#views a", "Overview");
}
