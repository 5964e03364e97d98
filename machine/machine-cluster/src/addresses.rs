//! Manages the floating addresses of a cluster. The managers validate and hold the addresses; nothing is stored on the
//! workstation.

use std::net::Ipv4Addr;
use std::time::Duration;

use floating_core::report::{Report, Summary, summarize};
use http::Method;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;

use crate::kv::{Kv, eventually};

const TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a competing claim once a manager holds an address. If managers cannot reach each other, their
/// competing claims appear within this time of the first claim.
const RIVAL_DELAY: Duration = Duration::from_secs(1);

/// Returns the floating addresses that the `chosen` machines report. It needs no quorum.
pub fn list(kv: &Kv, chosen: impl Fn(&MachineName) -> bool) -> Result<Vec<Summary>, Failure> {
    let mut reports = Vec::new();
    let mut has_answer = false;
    for (name, answer) in kv.get_from_each("/addresses", chosen) {
        let Ok(mut answer) = answer else { continue };
        let Some(list) = answer.get_mut("addresses") else { continue };
        let own: Vec<Report> = serde_json::from_value(list.take())
            .map_err(|error| Failure::because(format!("could not read the addresses of `{name}`"), &error))?;
        reports.extend(own.into_iter().map(|report| (name.to_string(), report)));
        has_answer = true;
    }
    if !has_answer {
        return Err(Failure::new("no manager reports on floating addresses").hint(
            "the managers must run, with release 0.5.0 or later: see `rmachine status --cluster NAME`",
        ));
    }
    Ok(summarize(reports))
}

/// Adds a floating address and returns the name of its holder. A new address that gets no holder is removed again.
pub fn add(context: &Context, kv: &Kv, address: Ipv4Addr) -> Result<String, Failure> {
    let is_new = find(kv, address)?.is_none();
    kv.change_address(Method::PUT, address)?;
    let held = eventually(context, TIMEOUT, || {
        holder(kv, address)?;
        std::thread::sleep(RIVAL_DELAY);
        holder(kv, address)
    });
    if held.is_err()
        && is_new
        && let Err(failure) = kv.change_address(Method::DELETE, address)
    {
        eprintln!("warning: {address} is still listed: {}", failure.message);
    }
    held
}

/// Removes a floating address, and waits until the managers have released it.
pub fn remove(context: &Context, kv: &Kv, address: Ipv4Addr) -> Result<(), Failure> {
    kv.change_address(Method::DELETE, address)?;
    eventually(context, TIMEOUT, || match find(kv, address)? {
        None => Ok(()),
        Some(_) => Err(Failure::new(format!("{address} is removed, but a manager has not noticed yet"))
            .hint("it will when it reaches the store: see `rmachine status --cluster NAME`")),
    })
}

fn holder(kv: &Kv, address: Ipv4Addr) -> Result<String, Failure> {
    let problem = match find(kv, address)? {
        Some(Summary { problem: Some(problem), .. }) => problem,
        Some(Summary { holder: Some(holder), .. }) => return Ok(holder),
        _ => "no manager has noticed it".into(),
    };
    Err(Failure::new(format!("{address} does not work as a floating address: {problem}"))
        .hint("choose a free address of an Ethernet network that all managers share"))
}

fn find(kv: &Kv, address: Ipv4Addr) -> Result<Option<Summary>, Failure> {
    Ok(list(kv, |_| true)?.into_iter().find(|summary| summary.address == address))
}
