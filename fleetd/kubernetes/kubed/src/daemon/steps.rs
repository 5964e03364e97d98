//! Performs the steps of a pass. None of them decides what comes next.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, anyhow, bail};
use kube_core::layout;
use kube_core::pass::{Pass, Step};
use kube_core::state::Cluster;

use super::{Daemon, problem};
use crate::member::Member;
use crate::peer::{self, Reply, Request};
use crate::units::{self, Unit};
use crate::{certificates, files, history, programs, tasks};

impl Daemon {
    pub(super) async fn perform(&mut self, step: &Step, pass: &Pass) -> Result<bool> {
        let store = self.store.borrow().clone();
        let member = &self.member;
        let own = member.node.address;
        let others: Vec<Ipv4Addr> =
            pass.node().running.managers.iter().copied().filter(|it| *it != own).collect();
        let view = pass.view();
        let cluster = || pass.node().cluster.as_ref().context("this node has no settings");
        let settings = || cluster().map(|cluster| &cluster.settings);
        // Some failures are logged here, because a pass may continue after them and then does not report them.
        let warn =
            |error: &anyhow::Error| tracing::warn!(?step, error = %format!("{error:#}"), "step failed");
        match step {
            Step::Stop(programs) => units::remove(programs).await?,
            Step::EraseSecrets => {
                certificates::forget_control_plane()?;
                tracing::info!("control plane and secrets removed from this worker");
            }
            Step::SaveHistory(seen) => history::save(seen)?,
            Step::SaveRunning(running) => files::save_running(running)?,
            Step::ReportData(time) => store.report_data(own, *time).await.inspect_err(warn)?,
            Step::AdoptSettings => {
                files::save_cluster(
                    view.and_then(|view| view.cluster.as_ref()).context("kv has no settings")?,
                )?;
            }
            Step::PublishSettings => store.publish(cluster()?, view.context("kv does not answer")?).await?,
            Step::FetchSecrets => fetch_secrets(cluster()?, &others).await?,
            Step::SignCertificates => self.sign_certificates(cluster()?)?,
            Step::Bind => {
                store.bind(&member.node.name, &member.id, true).await?;
                self.is_bound = true;
            }
            Step::CheckCertificates => return Ok(certificates::are_current(&member.node, cluster()?)),
            Step::RequestCertificates => {
                certificates::request(&member.node, cluster()?, &others).await?;
                self.forwarder.reconnect();
                self.is_bound = true;
            }
            Step::StartTasks => {
                self.generation = certificates::generation()?;
                self.metrics_apis = settings()?.version.metrics_apis();
                for task in tasks::start(member, settings()?, &self.forwarder, self.store.subscribe()).await?
                {
                    self.tasks.spawn(task);
                }
            }
            Step::CheckUnit(program, version) => {
                return Ok(Unit::new(*program, *version, cluster()?, member)?.is_started());
            }
            Step::Probe(server) => return Ok(self.forwarder.probe(*server).await),
            Step::TakeTurn => return store.take_turn(own).await.inspect_err(warn),
            Step::KeepTurn => return store.keep_turn(own).await.inspect_err(warn),
            Step::EndTurn => store.end_turn(own).await.inspect_err(warn)?,
            Step::Restart(program, version) => {
                Unit::new(*program, *version, cluster()?, member)?.restart().await?
            }
            Step::FinishStart => {
                self.forwarder.choose(own);
                units::finish_start()?;
            }
            Step::ReportReady(version) => store.report(own, Some(*version)).await?,
            Step::FetchPrograms(version, missing) => {
                self.notes
                    .set(Some(problem(format!("it copies Kubernetes {version} from a manager"), false)));
                let fetched = programs::fetch(*version, missing, &others).await;
                fetched.with_context(|| format!("could not get Kubernetes {version}"))?;
            }
            Step::DeletePrograms(version) => files::remove(&layout::programs(*version))?,
            unknown => bail!("unknown step {unknown:?}"),
        }
        Ok(true)
    }

    fn sign_certificates(&self, cluster: &Cluster) -> Result<()> {
        let Member { id, node, certified, .. } = &self.member;
        node.check(id, certified, &cluster.settings).map_err(|reason| anyhow!(reason))?;
        let secrets = files::load_secrets()?.context("this manager has no secrets")?;
        if certificates::sign(&self.member, &self.floating, cluster, &secrets)? {
            tracing::info!("certificates issued");
            self.forwarder.reconnect();
        }
        Ok(())
    }
}

async fn fetch_secrets(cluster: &Cluster, managers: &[Ipv4Addr]) -> Result<()> {
    match peer::call(managers, &Request::Secrets).await.context("could not get Kubernetes' secrets")? {
        (Reply::Secrets(secrets), _) if secrets.ca == cluster.ca => files::save_secrets(&secrets),
        _ => bail!("a manager sent something else than this cluster's secrets"),
    }
}
