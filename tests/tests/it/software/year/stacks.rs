//! A workload that runs the stacks of the `database` and `web` tests side by side.

use anyhow::Result;

use super::{CLUSTER, Workload};
use crate::software::{Machines, NODES, database, web};

pub(super) struct Stacks;

impl Workload for Stacks {
    fn flags(&self) -> &'static [&'static str] {
        &["--memory=1536M", "--disk=4G"]
    }

    /// Deploys both stacks. The database starts with a manager's certificate, and gets a certificate of its own when
    /// the certificates are renewed.
    fn deploy(&self, site: &Machines) -> Result<()> {
        database::deploy(site, &database::node_credentials(site)?)?;
        web::deploy(site)
    }

    fn global_volume(&self) -> &'static str {
        "db_data"
    }

    fn import_images(&self, site: &Machines, node: &str) -> Result<()> {
        web::import_images(site, node)?;
        database::import_image(site, node)
    }

    fn renew_certificates(&self, site: &Machines) -> Result<()> {
        let issue = ["cluster", "cert", "issue", CLUSTER, "db", "--prefix", database::PREFIX];
        database::renew(site, &site.cluster.here.rmachine(&issue)?)
    }

    /// Runs the clients of both stacks during an event. Visitors use only one node, to save CPU time, so their requests
    /// fail while that node is down.
    fn survive(&self, site: &Machines, event: &dyn Fn() -> Result<()>) -> Result<()> {
        let writers = database::Load::start(site)?;
        let visitors = web::Load::start(site, &[NODES[1]])?;
        event()?;
        let visits = visitors.finish()?;
        database::check(site)?;
        let writes = writers.finish(site)?;
        println!("  database: {writes:.1?}\n  web: {visits:?}");
        web::check(site)
    }
}
