//! Tests the dashboard with 1,000 machines and 10,000 units. They exist only as records in a real store.

use std::time::Instant;

use dashboard_tests::{Browser, Tab};
use fleet_registry::{DEFAULT_PREFIX, MachineRecord};
use fleet_unit::UnitOptions;
use kv_client::{Client, Config, Tls, Txn, op};
use serde_json::{Value, json};

use crate::site::Site;

fn put(site: &Site, records: impl IntoIterator<Item = (String, Value)>) {
    let put = |(key, value): (String, Value)| op::put(format!("{DEFAULT_PREFIX}/{key}"), value.to_string());
    let operations: Vec<_> = records.into_iter().map(put).collect();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|file| site.path("node1").join(file));
    let config =
        Config::new(["192.168.77.1:2379"]).with_tls(Tls::from_files(&ca, Some(&cert), Some(&key)).unwrap());
    let write = async {
        let store =
            Client::new(Config { request_timeout: std::time::Duration::from_secs(90), ..config }).unwrap();
        for batch in operations.chunks(500) {
            store.txn(Txn::new().then(batch.to_vec())).await.unwrap();
        }
    };
    site.nodes[0].inside(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(write)
    });
}

fn state(unit: usize, active: &str, reason: &str) -> (String, Value) {
    let record =
        json!({"load": "loaded", "active": active, "sub": "running", "launched": true, "reason": reason});
    (format!("state/m{}/app@{unit}.service", unit % 1000), record)
}

fn populate(site: &Site) {
    let machine = |index| MachineRecord { hostname: format!("worker{index}"), ..MachineRecord::default() };
    put(site, (0..1000).map(|index| (format!("machine/m{index}"), json!(machine(index)))));
    let unit = json!({"options": UnitOptions::parse("[Service]\nExecStart=/bin/app\n").unwrap(), "target": "launched"});
    put(site, (0..10_000).map(|index| (format!("unit/app@{index}.service"), unit.clone())));
    put(
        site,
        (0..10_000).map(|index| (format!("schedule/m{}/app@{index}.service", index % 1000), unit.clone())),
    );
    put(site, (0..10_000).map(|index| state(index, "active", "")));
}

fn heap(tab: &Tab<'_>) -> f64 {
    tab.call("HeapProfiler.collectGarbage", json!({}));
    tab.call("Runtime.getHeapUsage", json!({}))["usedSize"].as_f64().unwrap() / 1e6
}

#[test]
fn ten_thousand_units_scroll() {
    let Some(site) = Site::cluster(1, "kvd") else { return };
    populate(&site);
    let browser = Browser::start(&site.nodes[0]);
    let tab = browser.open(&site.dashboard(""));
    tab.sees(".title", "1,001 machines · 10,000 units");
    for (view, last) in [("Machines", "worker999"), ("Units", "app@9999")] {
        tab.click("#views a", view);
        tab.sees("h1", view);
        let frames = tab.eval("scrollThrough()");
        println!("{view}: frames in ms: {frames}");
        assert!(frames["blank"] == 0 && frames["rows"].as_u64() < Some(60), "{frames}");
        tab.eval("scrollTo(0, document.body.scrollHeight)");
        tab.sees("tr", last);
    }
    let start = Instant::now();
    put(&site, [state(9999, "failed", "first change")]);
    tab.sees("tr", "first change");
    println!("a change is shown after {:?}", start.elapsed());

    let before = heap(&tab);
    for round in 0..std::env::var("CHURN").map_or(3, |rounds| rounds.parse().unwrap()) {
        put(
            &site,
            (9000..10_000)
                .map(|index| state(index, ["failed", "inactive"][round % 2], &format!("round {round}"))),
        );
        tab.sees("tr", &format!("app@9999.*round {round}"));
    }
    let after = heap(&tab);
    println!("heap: {before:.1} MB, after the churn {after:.1} MB");
    assert!(after < 30.0 && after < before + 5.0);

    tab.click("#views a", "Store");
    for level in ["_coreos.com/", "^fleet/", "^machine/", "Next page"] {
        tab.click("main a", level);
    }
    tab.sees("[aria-label=Keys] [aria-rowindex='2']", r"^m279\b");
}
