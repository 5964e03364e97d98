//! Tests `rmachine cluster cert` on nodes in namespaces, checking what a certificate can access and how that access
//! ends.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use system_tests::{eventually, ran};
use test_kit::Daemon;

use super::{Load, PREFIX, deploy, renew, stack};
use crate::software::{NODES, Namespaces, Site, TIMEOUT};

#[test]
fn a_certificate_opens_only_the_store_and_only_until_it_is_revoked() -> Result<()> {
    let site = Namespaces::new()?;
    fs::write(site.dir().join("db.pem"), issue_on(&site)?)?;
    let issue = "cluster cert issue site other --prefix /other/ --output other";
    rmachine(&site, issue)?;
    ensure!(rmachine(&site, issue).is_err_and(|it| it.to_string().contains("already exists")));

    let curl = "curl -sSN --cacert db.pem --cert db.pem";
    let address = site.address(NODES[1])?;
    let get = |port: u16| site.sh(NODES[0], &format!("{curl} https://{address}:{port}/version"));
    ensure!(get(2379)?.contains("etcdserver"));
    for port in [2377, 2380, 49153] {
        ensure!(get(port).is_err_and(|it| !it.to_string().contains("Failed to connect")), "port {port}");
    }

    // The base64 key below is `/service/db/`.
    let watch = format!(
        r#"{curl} https://{address}:2379/v3/watch -d '{{"create_request": {{"key": "L3NlcnZpY2UvZGIv"}}}}'"#
    );
    let watch = Daemon::spawn(site.client("sh").args(["-c", &format!("exec {watch} >&2")]))?;
    eventually("the watch begins", TIMEOUT, || watch.log().contains("created"))?;
    ensure!(!watch.log().contains("cancel"), "{}", watch.log());
    rmachine(&site, "cluster cert revoke site db")?;
    eventually("the watch is closed", TIMEOUT, || watch.log().contains("curl:"))?;
    ensure!(get(2379).is_err());
    ensure!(listed(&site, "State")? == ["revoked", "valid"]);
    let etcdctl = "etcdctl --endpoints $(cat endpoints) --cacert ca.pem --cert cert.pem --key key.pem";
    site.sh(NODES[0], &format!("cd other; {etcdctl} put /other/a 1")).map(drop)
}

#[test]
fn the_database_outlasts_a_renewal_and_a_new_ca() -> Result<()> {
    let site = Namespaces::new()?;
    deploy(&site, &issue_on(&site)?)?;
    let mut load = Load::start(&site)?;
    renew(&site, &issue_on(&site)?)?;
    rmachine(&site, &format!("cluster cert revoke site {}", listed(&site, "Serial")?[0]))?;
    println!("renewal: {:.1?} without writes", load.pause()?);

    site.sh(NODES[0], "docker swarm ca --rotate --quiet")?;
    ensure!(listed(&site, "State")? == ["revoked", "from a former CA"]);
    let status = rmachine(&site, "status --cluster site").err().context("status reports no problem")?;
    ensure!(status.to_string().contains("application `db` is from a former CA"), "{status}");
    renew(&site, &issue_on(&site)?)?;
    println!("new CA: {:.1?} without writes", load.pause()?);
    let members = stack::in_member(&site, NODES[0], "sh /with-secrets patronictl list")?;
    ensure!(members.contains("Leader"), "{members}");
    load.finish(&site).map(drop)
}

/// Issues a new certificate for the database.
pub fn issue_on(site: &Namespaces) -> Result<String> {
    rmachine(site, &format!("cluster cert issue site db --prefix {PREFIX}"))
}

fn listed(site: &Namespaces, column: &str) -> Result<Vec<String>> {
    let rows: Vec<Value> = serde_json::from_str(&rmachine(site, "cluster cert ls site --format json")?)?;
    Ok(rows.iter().filter_map(|row| row[column].as_str().map(str::to_owned)).collect())
}

/// Runs rmachine with a temporary storage path. That path lists the nodes as the cluster `site`, and holds the
/// cluster's current CA.
fn rmachine(site: &Namespaces, line: &str) -> Result<String> {
    let store = tempfile::tempdir()?;
    let run = |line: &str| {
        let mut command = site.client(&swarm_tests::built("rmachine").to_string_lossy());
        ran(command.arg("-s").arg(store.path()).args(line.split(' ')))?.stdout_if_ok(line)
    };
    let mut cluster =
        json!({"version": 1, "name": "site", "created": "", "token": "", "network": "192.168.77.0"});
    for name in NODES {
        let address = site.address(name)?;
        let id = site.as_root(name, "cat etc/machine-id")?;
        run(&format!("create -d none --url tcp://{address} {name}"))?;
        let file = store.path().join(format!("machines/{name}/config.json"));
        let mut record: Value = serde_json::from_slice(&fs::read(&file)?)?;
        record["Id"] = json!(id);
        record["HostOptions"]["Cluster"] = json!("site");
        fs::write(file, record.to_string())?;
        cluster["members"][name] =
            json!({"address": address, "machine": id, "founder": true, "complete": true});
    }
    let dir = store.path().join("clusters/site");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("cluster.json"), cluster.to_string())?;
    site.as_root(NODES[0], &format!("cp /var/lib/fleet/tls/*.pem '{}'", dir.display()))?;
    run(line)
}
