//! The loop that runs on each machine. It moves the machine from one [`Stage`] to the next while answering the other
//! machines' surveys. The search and the promotions must finish before the secret expires.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use discovery_core::{Peer, Search, Step};
use fleet_join::{Authority, JoinOrder, JoinToken, Joined, MEMBER_LIFE, Secret};
use swarm_node::hosted::keys::Keys;
use swarm_node::hosted::{self, services};
use swarm_node::state::Credentials;
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::machine::{Machine, Stage, own_address};
use crate::survey::{self, Answer, PORT};
use crate::{FLEET_PORT, REQUEST_TIMEOUT, Settings, daemons, promotion};

const RETRY_DELAY: Duration = Duration::from_secs(2);
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
const EXPIRED: &str =
    "this config has expired, or the clock is wrong; write a new one with `rmachine discovery config`";

/// Makes this machine a cluster member using the settings in `file`, and passes progress messages to `report`. After
/// joining, it goes on answering surveys for as long as another machine or a workstation may need the answers.
///
/// # Errors
/// Fails if the settings or this machine's record are unusable, or the port is taken. Everything else is tried again.
pub async fn run(file: &Path, report: fn(&str)) -> Result<()> {
    let settings = &Settings::load(file)?;
    let mut progress = Progress { report, last: String::new() };
    let machine = loop {
        if let Some(machine) = Machine::load()? {
            break machine;
        }
        if is_configured() {
            progress.show("this machine is in a cluster already, and is left as it is".into());
            return Ok(());
        }
        ensure!(!settings.is_expired(), EXPIRED);
        if let Err(error) = Machine::create(settings).await {
            progress.show(format!("{error:#}"));
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await;
    let listener = listener.with_context(|| format!("could not listen on port {PORT}"))?;
    let (answer, answers) = watch::channel(machine.answer());
    let agent = Agent { settings, search: Search::default(), listed: Vec::new(), progress };
    tokio::select! {
        () = survey::serve(settings, listener, answers) => Ok(()),
        () = agent.run(machine, answer) => Ok(()),
    }
}

/// Whether the daemons have a cluster's settings or data.
fn is_configured() -> bool {
    hosted::settings::are_rmachines() || services::has_store()
}

/// Reports a message unless it repeats the last one.
struct Progress {
    report: fn(&str),
    last: String,
}

impl Progress {
    fn show(&mut self, message: String) {
        if message != self.last {
            (self.report)(&message);
            self.last = message;
        }
    }
}

struct Agent<'a> {
    settings: &'a Settings,
    search: Search,
    /// The addresses registered for the discovery token when it was last read.
    listed: Vec<Ipv4Addr>,
    progress: Progress,
}

impl Agent<'_> {
    async fn run(mut self, mut machine: Machine, answer: watch::Sender<Answer>) {
        loop {
            if machine.peer.cluster.is_some() {
                // Once the machine is in a cluster, fleetd tracks changes of its address.
                machine.peer.address = hosted::settings::address().unwrap_or(machine.peer.address);
            }
            let own = machine.answer();
            if let Some(fingerprint) = &own.peer.cluster {
                let Machine { name, peer, .. } = &machine;
                let cluster = &self.settings.cluster;
                if matches!(machine.stage, Stage::Choosing | Stage::Done) {
                    self.progress.show(format!(
                        "{name} ({}) is in cluster {cluster}, fingerprint {fingerprint}",
                        peer.address
                    ));
                }
            }
            answer.send_replace(own);
            if machine.stage == Stage::Done {
                // A manager keeps answering after the settings expire, because the workstation may fetch a new
                // cluster's CA at any time.
                let is_needed = !self.settings.is_expired() || answer.borrow().is_manager;
                if !is_needed || self.settings.authority.is_some() || !Keys::default().path("ca.pem").exists()
                {
                    return;
                }
                // Register again if the token service has forgotten this machine. A failure is harmless, because a
                // member works without the service.
                let _ = self.addresses(&machine).await;
                tokio::time::sleep(IDLE_INTERVAL).await;
                continue;
            }
            machine = loop {
                match self.advance(machine.clone()).await {
                    Ok(next) => break next,
                    Err(error) => self.progress.show(format!("{error:#}")),
                }
                answer.send_replace(machine.answer());
                tokio::time::sleep(RETRY_DELAY).await;
            };
        }
    }

    /// Performs one step and saves its result. An error says what the machine waits for.
    async fn advance(&mut self, mut machine: Machine) -> Result<Machine> {
        machine.stage = match machine.stage.clone() {
            // An administrator has added this machine to a cluster in another way.
            Stage::Searching if is_configured() => Stage::Done,
            Stage::Searching => self.search(&mut machine).await?,
            Stage::Joining => {
                let fingerprint = machine.peer.cluster.as_deref().unwrap_or_default();
                daemons::start_worker(&machine, &self.members(&machine, fingerprint).await?).await?;
                Stage::Done
            }
            Stage::Bootstrapping => {
                daemons::start_first_manager(self.settings, &machine).await?;
                Stage::Choosing
            }
            Stage::Choosing | Stage::Promoting(_) if self.settings.is_expired() => {
                self.progress.show(
                    "the config expired before the managers were complete; use `docker node promote`".into(),
                );
                Stage::Done
            }
            Stage::Choosing => {
                let chosen =
                    promotion::choose(self.settings, &machine.peer, self.peers(&machine).await?).await?;
                let count = self.settings.managers;
                Stage::Promoting(
                    chosen.with_context(|| format!("waiting until {count} machines can be managers"))?,
                )
            }
            Stage::Promoting(mut pending) => {
                if let Some(id) = pending.pop() {
                    promotion::promote(&id)
                        .await
                        .with_context(|| format!("waiting to promote machine {id}"))?;
                    self.progress.show(format!("promoted machine {id}"));
                }
                if pending.is_empty() { Stage::Done } else { Stage::Promoting(pending) }
            }
            Stage::Done => Stage::Done,
        };
        machine.save().map(|()| machine)
    }

    async fn search(&mut self, machine: &mut Machine) -> Result<Stage> {
        ensure!(!self.settings.is_expired(), EXPIRED);
        let address = own_address(self.settings).await?;
        if address != machine.peer.address {
            machine.peer.address = address;
            return Ok(Stage::Searching);
        }
        let step = match &self.settings.authority {
            Some(fingerprint) => Step::Join(fingerprint.clone()),
            None => {
                let peers = self.peers(machine).await?;
                self.search.next_step(&self.settings.eligible_managers(), &machine.peer, &peers)
            }
        };
        let (joined, stage) = match (step, &self.settings.token) {
            (Step::Join(fingerprint), _) => (self.join(machine, &fingerprint).await?, Stage::Joining),
            (Step::Bootstrap, _) => (self.create_authority(machine)?, Stage::Bootstrapping),
            (Step::Claim, Some(token)) => {
                let is_first = token.claim(&machine.peer.id).await?;
                ensure!(is_first, "another machine has claimed the token; waiting for its cluster to answer");
                (self.create_authority(machine)?, Stage::Bootstrapping)
            }
            (Step::Wait(reason), _) => bail!(reason),
            (other, _) => bail!("this machine cannot perform the step {other:?}"),
        };
        // Nothing uses these keys before the stage is saved, so a repetition may replace them.
        let root = joined.authority.clone();
        machine.peer.cluster = Some(swarm_node::fingerprint(&root));
        Keys::default().save(&Credentials::new(joined, vec![root]), None)?;
        Ok(stage)
    }

    fn create_authority(&self, machine: &Machine) -> Result<Joined> {
        let organization = format!("cluster {}", self.settings.cluster);
        let authority = Authority::create(&organization, time::OffsetDateTime::now_utc())?;
        Ok(swarm_node::certify(&authority, &machine.peer.id, &machine.certificate_names(), MEMBER_LIFE)?)
    }

    async fn join(&mut self, machine: &Machine, fingerprint: &str) -> Result<Joined> {
        let mut token = JoinToken { authority: [0; 32], secret: Secret(self.settings.secret) };
        hex::decode_to_slice(fingerprint, &mut token.authority)
            .context("the cluster's fingerprint is not valid")?;
        let mut failure = anyhow!("waiting for a member of the cluster to answer");
        // Try the members one by one, so that a false entry in the list cannot end the attempt.
        for member in self.members(machine, fingerprint).await? {
            let order = JoinOrder {
                members: &[format!("{member}:{FLEET_PORT}")],
                token: &token,
                machine_id: &machine.peer.id,
                names: &machine.certificate_names(),
                limit: REQUEST_TIMEOUT,
            };
            match fleet_join::join(&order).await {
                Ok(joined) => return Ok(joined),
                Err(error) => failure = error.into(),
            }
        }
        Err(failure)
    }

    async fn peers(&mut self, machine: &Machine) -> Result<Vec<Peer>> {
        let answers = survey::machines(self.settings, &self.addresses(machine).await?).await;
        Ok(answers.into_iter().map(|answer| answer.peer).collect())
    }

    async fn members(&mut self, machine: &Machine, fingerprint: &str) -> Result<Vec<Ipv4Addr>> {
        let members = survey::members(&self.addresses(machine).await?).await;
        Ok(members
            .into_iter()
            .filter(|(_, claimed)| claimed == fingerprint)
            .map(|(address, _)| address)
            .collect())
    }

    /// Returns the addresses at which other machines may be found. With a token, also registers this machine at the
    /// token service if it is not listed there. A failure of that service is ignored once some addresses are known.
    async fn addresses(&mut self, machine: &Machine) -> Result<Vec<Ipv4Addr>> {
        let own = machine.peer.address;
        let mut outcome = Ok(());
        if let Some(token) = &self.settings.token {
            outcome = token.addresses().await.map(|listed| self.listed = listed);
            if outcome.is_ok() && !self.listed.contains(&own) {
                outcome = token.register(own).await;
            }
        }
        let mut addresses = self.settings.addresses.clone();
        addresses.extend(self.listed.iter().filter(|address| !self.settings.addresses.contains(address)));
        addresses.retain(|address| *address != own);
        if addresses.is_empty() {
            outcome?;
        }
        Ok(addresses)
    }
}
