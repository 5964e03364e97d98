//! Tests a takeover for a cluster at Hetzner, using our mock API and Debian guests as servers.
//!
//! The `create` command comes from the cloud guide. rmachine's test `drivers::moto::guides` runs the rest of that guide.

use std::sync::mpsc;

use anyhow::{Context as _, Result, ensure};
use machine_testbed::{HetznerMock, Mock};
use system_tests::lan::{Boot, Computer};
use system_tests::{Workstation, busybox, eventually, ran};

use super::{DHCP, TIMEOUT, begin, install_debian, lan, run, step};
use crate::manual::markdown;

const NAMES: [&str; 3] = ["a", "b", "c"];

#[test]
fn three_new_servers_run_our_image_and_serve_a_page() -> Result<()> {
    let lan = lan()?;
    let mock = Mock::<HetznerMock>::start();
    let here = &Workstation::new()?;
    let mut computers =
        NAMES.iter().map(|_| Ok(lan.computer(Boot::Bios)?.disk_first())).collect::<Result<Vec<_>>>()?;
    let mut addresses: Vec<_> = computers.iter().rev().map(Computer::address).collect();
    let (order, orders) = mpsc::channel();
    mock.world().service.start_guest = Some(Box::new(move |server, key| {
        order.send((server.clone(), key.to_owned())).expect("the test waits");
        addresses.pop().expect("only three servers are created")
    }));

    let mut flags = mock.flags();
    flags.retain(|flag| !flag.contains("ssh-port"));
    let blocks = markdown::read("docs/guides/cloud-cluster.md")?;
    let block = blocks.iter().find(|block| block.script.starts_with("rmachine create"));
    let block = block.context("the guide has no `create`")?;
    let arguments = block.script.trim_start_matches("rmachine");
    let create = format!("{arguments} --timeout 600 {}", flags.join(" "));
    // Each line that the guide shows has the form `(NAME) … MESSAGE`.
    let mut messages = block.shown.lines().filter_map(|line| line.split('…').nth(1)).map(str::trim);
    let mut command = begin(here, &create)?;
    command.expect(messages.next().context("the guide shows no output")?)?;
    for computer in &mut computers {
        let (server, key) = orders.recv_timeout(TIMEOUT)?;
        ensure!(server["user_data"].as_str().is_none_or(str::is_empty), "{server}");
        let private = server["private_net"][0]["ip"].as_str().map(|address| format!("Address={address}/24"));
        install_debian(computer, "plain", &key, &format!("{DHCP}\n{}", private.unwrap_or_default()))?;
        computer.power_on()?;
    }
    messages.try_for_each(|message| command.expect(message))?;
    command.succeed()?;

    step("service", || {
        let image = busybox(here.store())?;
        for name in NAMES {
            ensure!(run(here, &format!("ssh {name} cat /proc/cmdline"))?.contains("rmachine.slot=A"));
            here.docker(name, &["import", &image.to_string_lossy(), "localhost:1/app"])?;
        }
        let service = "service create -q --no-resolve-image --name web --mode global -p 80:80 \
                       --hostname {{.Node.Hostname}} localhost:1/app httpd -f -h /etc";
        here.docker("a", &Vec::from_iter(service.split_whitespace()))?;
        let url = format!("http://{}/hostname", run(here, "ip a")?.trim());
        let mut unseen = NAMES.to_vec();
        eventually("each machine has served the page", TIMEOUT, || {
            let page = ran(lan.on_router("curl").args(["-sm", "10", "--noproxy", "*", &url]));
            unseen.retain(|name| !page.as_ref().is_ok_and(|page| page.stdout.trim() == *name));
            unseen.is_empty()
        })
    })?;
    run(here, "cluster rm -f prod")?;
    ensure!(mock.resources().is_empty(), "{:?}", mock.resources());
    Ok(())
}
