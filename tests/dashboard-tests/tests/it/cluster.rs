//! Watches a cluster of three machines in one tab that is never reloaded.

use std::time::{Duration, Instant};

use dashboard_tests::{Browser, Tab};

use crate::site::Site;

#[test]
fn a_cluster_is_explained_while_it_fails() {
    let Some(site) = Site::cluster(3, "kvd fleetd") else { return };
    let browser = Browser::start(&site.nodes[0]);
    let tab = browser.open(&site.dashboard("--cluster demo --write"));
    site.nodes[0].wait_for("docker node ls | grep -c Ready", "3");
    tab.sees_problems(0);
    tab.sees(".title", "3 machines.*store 3 of 3");
    site.run(include_str!("workload.sh"));
    problems_have_reasons(&site, &tab);
    the_keyboard_reaches_a_log(&tab);
    keys_have_revisions(&site, &tab);
    any_name_is_text(&site, &tab);
    changes_are_made(&site, &tab);
    containers_are_grouped(&site, &tab);
    usage_has_a_history(&tab);
    a_machine_is_killed(&site, &tab);
    the_store_fails(&site, &tab);
}

fn problems_have_reasons(site: &Site, tab: &Tab<'_>) {
    tab.sees(".problems li", "backup.service.*node1.*failed.*not restarted");
    tab.sees(".problems li", "shop_search.*0 of 1.*constraints");
    tab.click(".problems li", "reports.service.*node1 lacks region=eu; node2 lacks");
    let printed = site.run(&tab.sees(".command code", "why"));
    tab.sees(".why", &format!("^{printed}$"));
    tab.audit();
    tab.click("#panel a", "File");
    tab.sees("#panel pre", "X-Fleet.\nMachineMetadata=region=eu");
    tab.click("#views a", "Services");
    tab.sees("tr", "shop.*1 of 2 services.*stack");
    tab.click("main a", "shop_api");
    tab.click("#panel a", "Log");
    tab.sees(".log", "^listening\nlistening");
    tab.click("#views a", "Overview");
}

fn the_keyboard_reaches_a_log(tab: &Tab<'_>) {
    tab.press(&["/"]);
    tab.type_text("backup");
    tab.press(&["ArrowDown", "Enter"]);
    tab.sees("#panel:focus", "backup.service");
    tab.press(&["ArrowRight"]);
    tab.sees(".log", "cannot write /backup/orders.sql");
    tab.audit();
    confirm(tab, "Restart");
    tab.sees(".log", "dumping orders.*dumping orders");
    tab.press(&["Escape"]);
    tab.sees("a:focus", "backup.service");
}

fn keys_have_revisions(site: &Site, tab: &Tab<'_>) {
    tab.click("#views a", "Store");
    tab.click("main a", "^/shop/$");
    tab.sees("tr", "flags/.*prefix");
    tab.click("main a", "config");
    tab.sees("#panel", "workers = 8.*workers = 4.*workers = 2");
    tab.screenshot("store");
    tab.click("#panel button", "Change");
    site.run("rmachine kvctl put /shop/config theirs");
    tab.click("dialog button", "Change");
    tab.sees("dialog", "has changed since");
    tab.audit();
    tab.click("dialog button", "Cancel");
    tab.sees("#panel pre", "theirs");
    tab.click("#panel button", "Change");
    tab.fill("textarea", "ours");
    tab.click("dialog button", "Change");
    tab.sees_no("dialog", "");
    assert_eq!(site.run("rmachine kvctl get --print-value-only /shop/config"), "ours");
}

fn any_name_is_text(site: &Site, tab: &Tab<'_>) {
    for name in ["<script>alert`1`<img src=x> it's &amp; #1 %2F", &"long".repeat(75), "مفتاح שלום"] {
        site.write("name", name);
        site.run(r#"rmachine kvctl put "/shop/$(cat $SITE/name)" '<b>value'"#);
        tab.click("main a", name);
        tab.sees("#panel", &format!("{name}.*<b>value"));
        assert_eq!(site.run(&tab.sees(".command code", " get ")), format!("/shop/{name}\n<b>value"));
        tab.audit();
        confirm(tab, "Delete");
        tab.sees_no("main a", name);
    }
}

pub(crate) fn confirm(tab: &Tab<'_>, verb: &str) {
    tab.click("#panel button", verb);
    tab.click("dialog button", verb);
    tab.sees_no("dialog", "");
}

fn changes_are_made(site: &Site, tab: &Tab<'_>) {
    tab.click("#views a", "Units");
    let start = Instant::now();
    site.run("fleetctl start --no-block queue.service");
    tab.sees("tr", "queue.service");
    println!("a unit is shown {:?} after fleetctl was started", start.elapsed());
    tab.click("tr", "queue.service.*running");
    for (verb, state) in [("Stop", "stopped"), ("Start", "running")] {
        confirm(tab, verb);
        tab.sees(".panel-state", state);
    }
    tab.click("#views a", "Services");
    tab.click("main a", "shop_api");
    tab.click("#panel button", "Scale");
    tab.fill("dialog input", "3");
    tab.click("dialog button", "Scale");
    tab.sees("tr", "shop_api.*3 of 3");
}

fn containers_are_grouped(site: &Site, tab: &Tab<'_>) {
    let run = "docker run -d --stop-signal KILL -l com.docker.compose.project=blog";
    site.run(&format!(
        "{run} --name blog-web-1 -p 8080:80 busybox sleep 9999; {run} --name blog-db-1 busybox sleep 9999
         {run} --name blog-migrate-1 busybox sh -c 'exit 2'"
    ));
    tab.click("#views a", "Containers");
    tab.sees(
        "tbody",
        r"^\s*blog\s+2 of 3 running.*compose project.*blog-db-1.*blog-migrate-1.*blog-web-1.*cache",
    );
    tab.sees("tr a[href='http://192.168.77.1:8080/']", "^192.168.77.1:8080$");
    tab.screenshot("containers");
    tab.click("#views a", "Overview");
    tab.sees(".problems li", "^blog-migrate-1.*Start.*Remove");
    tab.click(".cure button", "Remove");
    tab.click("dialog button", "Remove");
    tab.sees_no(".problems li", "blog");
}

fn usage_has_a_history(tab: &Tab<'_>) {
    if std::env::var_os("SCREENSHOTS").is_some() {
        // Charts for the manual need more than a few samples.
        std::thread::sleep(Duration::from_secs(120));
    }
    tab.click("#views a", "Overview");
    tab.click("tr", r"node1.*\d%.*\d%.*\d%");
    tab.sees(".charts", r"CPU.*\d%.*Memory.*iB");
    tab.sees(".parts li", "cache.*running");
    tab.emulate(1360, 860, "dark");
    tab.screenshot("dark");
    tab.emulate(1360, 860, "light");
}

fn a_machine_is_killed(site: &Site, tab: &Tab<'_>) {
    // Destroy the instance on node2, so that the instance on node3 has a free machine to move to.
    let instance_on = |node| {
        site.run(&format!("until fleetctl list-units --fields unit,hostname | grep -Po '^web@.(?=.*{node})'; do sleep 1; done"))
    };
    let moving = instance_on("node3");
    site.run(&format!("fleetctl destroy {}", instance_on("node2")));
    site.nodes[2].must("docker run -d --name proxy busybox sleep 9999");
    tab.click("#views a", "Containers");
    tab.sees("tr", "proxy.*running.*node3");
    site.nodes[2].power_off();
    tab.sees("tr", "proxy.*was running.*node3 does not answer");
    tab.click("#views a", "Units");
    tab.sees("tr", &format!("{moving}.*running.*node[12]"));
    tab.click("#views a", "Events");
    tab.sees("tr", "node3");
    tab.audit();
    tab.click("#views a", "Overview");
    tab.sees(".problems li", r"node3.*machine.*lost.*for \d+ (s|min)");
    tab.sees(".problems li", "^node3.machine.*node3 · store member.*one more member.*was running.*proxy");
    tab.sees_problems(4);
    tab.screenshot("light");
    tab.emulate(360, 740, "light");
    tab.screenshot("phone");
    tab.click(".problems a", "backup");
    tab.sees(".why", "failed");
    tab.audit();
    tab.emulate(1360, 860, "light");
}

fn the_store_fails(site: &Site, tab: &Tab<'_>) {
    site.nodes[1].kill("kvd");
    for cause in ["node3.machine", "node2.store member"] {
        tab.sees(".problems li", &format!("^{cause}.*Key-value store.*unavailable.*keeps running"));
    }
    tab.sees_no(".problems li", "^Key-value store");
    tab.click("#views a", "Units");
    tab.sees("tr", "web@.*was running.*the store does not answer");
    tab.sees("tr", r"web@.service\s+template");
}
