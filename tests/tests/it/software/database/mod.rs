//! Tests that the stack in `docs/examples/database` survives cluster faults under constant writes. Each run prints the
//! longest gap in writes for each fault.

mod certificates;
mod comparison;
mod load;
mod operator;
mod replicated;
mod stack;

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use super::{Machines, NODES, Namespaces, Site};
pub use certificates::issue_on;
pub use load::{Load, Report};
use operator::{InNamespaces, OnMachines, Operator};
pub use stack::{PREFIX, check, deploy, import_image, node_credentials, renew};

#[test]
fn survives_in_namespaces() -> Result<()> {
    let site = Namespaces::new()?;
    deploy(&site, &issue_on(&site)?)?;
    survive(&site, &InNamespaces::with_kvd(&site))
}

#[test]
fn survives_on_etcd() -> Result<()> {
    let site = Namespaces::new()?;
    let operator = InNamespaces::with_etcd(&site)?;
    deploy(&site, &node_credentials(&site)?.replace(":2379", &format!(":{}", operator.store_port())))?;
    survive(&site, &operator)
}

#[test]
fn survives_on_machines() -> Result<()> {
    let site = Machines::new(&[])?;
    let issue = ["cluster", "cert", "issue", site.cluster.name, "db", "--prefix", PREFIX];
    deploy(&site, &site.cluster.here.rmachine(&issue)?)?;
    survive(&site, &OnMachines::new(&site)?)
}

fn survive(site: &dyn Site, operator: &dyn Operator) -> Result<()> {
    let mut load = Load::start(site)?;
    let mut fault = |name: &str, inject: &dyn Fn(&Load) -> Result<()>| -> Result<()> {
        let began = Instant::now();
        inject(&load).with_context(|| format!("{name}\n{}", stack::logs(site)))?;
        check(site).context(name.to_owned())?;
        println!("{name}: {:.1?} without writes, over after {:.0?}", load.pause()?, began.elapsed());
        Ok(())
    };
    operator.back_up()?;
    let first = stack::primary(site)?;
    fault("the machine of the primary and the store's leader loses its power", &|load| {
        operator::move_leader(site, operator.store_port(), &first)?;
        load.expect_promotion(|| site.power_off(&first))?;
        site.power_on(&first)
    })?;
    fault("the store is restored from a backup that names another primary", &|load| {
        let primary = stack::primary(site)?;
        ensure!(primary != first, "{first} is the primary again");
        load.expect_promotion(|| operator.restore())
    })?;
    fault("the primary and the store's leader are cut off", &|load| {
        let primary = stack::primary(site)?;
        operator::move_leader(site, operator.store_port(), &primary)?;
        load.expect_promotion(|| operator.link(&primary, false))?;
        operator.link(&primary, true)
    })?;
    fault("the hosts are updated in turn", &|_| {
        NODES.iter().try_for_each(|node| operator.update(node).and_then(|()| check(site)))
    })?;
    let Report { rows, longest_pause } = load.finish(site)?;
    println!("{rows} rows were committed and none is lost; at most {longest_pause:.1?} without writes");
    Ok(())
}
