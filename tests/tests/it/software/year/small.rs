//! A small busybox workload, which helps to distinguish cluster faults from problems of large programs on slow
//! machines.

use anyhow::{Result, ensure};
use system_tests::{busybox, eventually};

use super::Workload;
use crate::software::{Machines, NODES, Site as _, TIMEOUT};

/// The script that deploys the workload. A client on each node fetches a secret from `web`, and appends the secret to a
/// file in the client's volume. The image's name points to a registry at a closed port of the machine, so that nothing
/// is pulled.
const DEPLOY: &str = "echo hunter2 | docker secret create password -
    docker network create -d overlay app
    create='docker service create -d --no-resolve-image --stop-grace-period 0s --restart-delay 1s --network app'
    $create --name web --replicas 2 -p 8080:80 --secret password localhost:1/app httpd -f -h /run/secrets
    $create --name client --mode global --mount source=data,target=/data localhost:1/app \
        sh -c 'while sleep 2; do timeout 5 wget -qO- web/password >>/data/log; done'";

pub(super) struct Small;

impl Workload for Small {
    fn flags(&self) -> &'static [&'static str] {
        &["--memory=640M", "--disk=1G"]
    }

    fn deploy(&self, site: &Machines) -> Result<()> {
        busybox(site.dir())?;
        NODES.iter().try_for_each(|node| self.import_images(site, node))?;
        site.sh(NODES[0], DEPLOY)?;
        until_serving(site)
    }

    fn global_volume(&self) -> &'static str {
        "data"
    }

    fn import_images(&self, site: &Machines, node: &str) -> Result<()> {
        site.sh(node, "docker import root.tar localhost:1/app").map(drop)
    }

    fn survive(&self, site: &Machines, event: &dyn Fn() -> Result<()>) -> Result<()> {
        let before = synced_responses(site)?;
        event()?;
        let after = synced_responses(site)?;
        ensure!(after >= before, "the volume has {after} of {before} lines");
        until_serving(site)?;
        eventually("the client gets responses", TIMEOUT, || {
            synced_responses(site).is_ok_and(|now| now > after)
        })
    }
}

fn synced_responses(site: &Machines) -> Result<u64> {
    Ok(site
        .as_root(NODES[0], "cat /var/lib/docker/volumes/data/_data/log | grep -ac hunter2; sync")?
        .parse()?)
}

fn until_serving(site: &Machines) -> Result<()> {
    site.wait_for(NODES[0], "docker service ls --format '{{.Replicas}}'", "3/3\n2/2")?;
    NODES.iter().try_for_each(|node| {
        eventually(&format!("{node} reaches both tasks"), TIMEOUT, || {
            let pages =
                site.as_root(node, "for task in 1 2; do curl -fsSm 5 127.0.0.1:8080/password; done")?;
            ensure!(pages == "hunter2\nhunter2", "{pages}");
            Ok(())
        })
    })
}
