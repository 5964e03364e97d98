//! Follows the record of one volume: observes the copy, performs the next action, and reports.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drbd_device::{Error, Events, Resource, backing, failed_to, filesystem};
use engine_net::dual_stack::storage_link::{DEVICE, PORT};
use error_causes::with_causes;
use replication_core::agent::{Action, next_action};
use replication_core::{Disk, Endpoint, Link, Record, Report};
use swarm_store::keys;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::files::{self, Attachment, Files};
use crate::pacing::Pacing;
use crate::{Agent, End, blocking, creation, reporter, tunnel};

/// The pause after the copy could not be observed.
const RETRY: Duration = Duration::from_secs(1);
/// How often the progress of a resynchronisation is read. The kernel sends no events about it.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long writes stand still before the volume's tasks get no more connections. A primary that has only lost its
/// secondary normally continues sooner.
const STALL: Duration = Duration::from_secs(3);
/// How long a link tries to connect before the report says that it cannot.
const UNANSWERED: Duration = Duration::from_secs(30);
/// How often the device's size is read while the peer agrees to a new one, and the pause between two readings.
const SIZE_CHECKS: (usize, Duration) = (20, Duration::from_millis(100));

struct Volume {
    agent: Arc<Agent>,
    record: Record,
    resource: Resource,
    files: Files,
    /// The highest generation that this machine has seen.
    generation: u64,
    endpoint: Option<Endpoint>,
    events: Option<Events>,
    reports: watch::Sender<Option<Report>>,
    /// The last error that was logged.
    error: String,
    pacing: Pacing,
    suspended_since: Option<Instant>,
    connecting_since: Option<Instant>,
    /// The growth of the filesystem to a size. It runs beside the other actions, which a suspension would hold up.
    growth: JoinSet<(u64, Result<(), Error>)>,
    /// Whether the local volume that the record names as its source is known to be set aside.
    is_source_gone: bool,
}

/// What a volume waits for, besides a change of its record or its device.
enum Next {
    Nothing,
    Pause(Duration),
    Reset,
}

pub(crate) async fn follow(agent: Arc<Agent>, record: Record) -> End {
    let key = keys::copy_report(&agent.machine, &record.id);
    let (reports, published) = watch::channel(None);
    let files = Files::of(&record.id);
    if let Err(error) = files.forget_orphaning() {
        tracing::warn!(volume = record.name, %error, "could not note that a copy has its record again");
    }
    let volume = Volume {
        agent: agent.clone(),
        resource: Resource::new(&record.id, record.minor),
        generation: files.generation(),
        files,
        record,
        endpoint: None,
        events: None,
        reports,
        error: String::new(),
        pacing: Pacing::new(),
        suspended_since: None,
        connecting_since: None,
        growth: JoinSet::new(),
        is_source_gone: false,
    };
    tokio::select! {
        end = volume.run() => end,
        () = reporter::publish(&agent.client, &key, published) => unreachable!("the volume holds the sender"),
    }
}

/// Takes all copies out of the kernel, so that a machine that shuts down can unmount its disk. Call it after the
/// volumes' tasks have stopped.
pub async fn release_all() {
    for id in files::active_ids() {
        let files = Files::of(&id);
        let attachment = files.attachment();
        if attachment.id.is_empty() {
            continue;
        }
        let resource = Resource::new(&id, attachment.minor);
        let release = async {
            resource.demote().await?;
            disconnect(&resource, &attachment).await?;
            take_down(&resource, &files).await
        };
        if let Err(error) = release.await {
            tracing::warn!(volume = id, error = with_causes(&error), "a replicated volume stays attached");
        }
    }
}

impl Volume {
    async fn run(mut self) -> End {
        let mut records = self.agent.records.subscribe();
        loop {
            let Some(record) = records.borrow_and_update().get(&self.record.id).cloned() else {
                self.set_stalled(false);
                // The leader does not wait for a copy that was still being created, and has not been reported.
                if self.record.is_new && self.files.attachment().joined == 0 {
                    self.discard().await;
                }
                return End::Gone(self.record.id);
            };
            self.record = record;
            let pause = match self.step().await {
                Next::Nothing => None,
                Next::Pause(pause) => Some(pause),
                Next::Reset => return End::Reset,
            };
            let pause =
                [pause, self.follow_suspension(), self.retire_source().await].into_iter().flatten().min();
            let has_changed = |records: &crate::Records| records.get(&self.record.id) != Some(&self.record);
            let event = async {
                match &mut self.events {
                    Some(events) => events.changed().await,
                    None => std::future::pending().await,
                }
            };
            let mut grown = None;
            let is_subscribed = tokio::select! {
                _ = records.wait_for(has_changed) => true,
                is_subscribed = event => is_subscribed,
                () = sleep(pause.unwrap_or_default()), if pause.is_some() => true,
                Some(joined) = self.growth.join_next() => {
                    grown = joined.ok();
                    true
                }
            };
            if let Some((size, outcome)) = grown {
                let attachment = Attachment { filesystem: size, ..self.files.attachment() };
                let outcome = outcome.and_then(|()| save(&self.files, &attachment));
                self.note(Action::GrowFilesystem { size }, outcome);
            }
            if !is_subscribed {
                self.events = None;
                sleep(RETRY).await;
            }
        }
    }

    async fn discard(&mut self) {
        let copy = self.files.present_copy();
        if copy != 0
            && let Err(error) = self.delete(copy).await
        {
            self.log(&error);
        }
    }

    async fn delete(&self, copy: u64) -> Result<(), Error> {
        take_down(&self.resource, &self.files).await?;
        self.remove_from_engine().await;
        let files = Files::of(&self.record.id);
        blocking(move || files.delete_copy(copy).map_err(failed_to("delete the copy"))).await
    }

    async fn step(&mut self) -> Next {
        let mut own = match self.observe().await {
            Ok(own) => own,
            Err(error) => {
                self.log(&error);
                return Next::Pause(RETRY);
            }
        };
        let Some(action) = next_action(&self.record, &self.agent.machine, &own) else {
            let is_syncing = own.device.is_primary && matches!(own.device.link, Link::Syncing(_));
            let is_unanswered = self.connecting_since.is_some_and(|since| since.elapsed() >= UNANSWERED);
            if is_unanswered {
                own.error =
                    format!("the other machine does not answer; {PORT}/udp must be open between the two");
            }
            self.error.clear();
            self.report(own);
            let looks_again = is_syncing || self.connecting_since.is_some() && !is_unanswered;
            return if looks_again { Next::Pause(PROGRESS_INTERVAL) } else { Next::Nothing };
        };
        if let Some(delay) = self.pacing.delay(action, Instant::now()) {
            // To the leader, a copy that is not attached has failed, and is rebuilt elsewhere.
            if !own.attachment.is_empty() || self.pacing.keeps_failing() {
                own.error.clone_from(&self.error);
                if action == Action::Connect && own.error.is_empty() {
                    own.error =
                        "the link to the other machine keeps breaking; `dmesg` there says why".to_owned();
                }
                self.report(own);
            }
            return Next::Pause(delay);
        }
        match action {
            Action::Reset => Next::Reset,
            Action::GrowFilesystem { size } => {
                if self.growth.is_empty() {
                    let device = self.resource.device();
                    self.growth.spawn_blocking(move || (size, filesystem::grow(&device, size)));
                }
                self.report(own);
                Next::Nothing
            }
            _ => {
                let was_refused = own.device.link == Link::StandAlone && own.joined == self.record.link;
                if action == Action::Cut && (own.device.is_suspended || was_refused) {
                    self.pacing.note_broken_link(Instant::now());
                }
                let outcome = self.perform(action, &own).await;
                self.note(action, outcome);
                Next::Pause(Duration::ZERO)
            }
        }
    }

    fn note(&mut self, action: Action, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) => {
                let generation = self.record.generation;
                tracing::info!(volume = self.record.name, generation, ?action, "replicated volume changed");
                self.pacing.note_success(action, Instant::now());
                self.error.clear();
            }
            Err(error) => {
                self.pacing.note_failure(action, Instant::now());
                self.log(&error);
            }
        }
    }

    /// Says whether the volume is stalled, and returns after how long it will be.
    fn follow_suspension(&self) -> Option<Duration> {
        let rest = self.suspended_since.map(|since| STALL.saturating_sub(since.elapsed()));
        self.set_stalled(rest == Some(Duration::ZERO));
        rest.filter(|rest| !rest.is_zero())
    }

    fn set_stalled(&self, is_stalled: bool) {
        let name = &self.record.name;
        let update = |names: &mut std::collections::BTreeSet<String>| {
            if is_stalled { names.insert(name.clone()) } else { names.remove(name) }
        };
        self.agent.stalled.send_if_modified(update);
    }

    /// Sets aside the local volume that was converted, and returns when to try again.
    async fn retire_source(&mut self) -> Option<Duration> {
        let source = self.record.source.as_ref().filter(|source| source.machine == self.agent.machine)?;
        // The engine may be slow, and must not hold up the end of a suspension.
        if self.is_source_gone || !self.record.has_data() || self.suspended_since.is_some() {
            return None;
        }
        let outcome = creation::set_aside(&self.agent, &self.record.name, source).await;
        self.is_source_gone = outcome.inspect_err(|error| self.log(error)).is_ok();
        (!self.is_source_gone).then_some(PROGRESS_INTERVAL)
    }

    fn log(&mut self, error: &Error) {
        let error = with_causes(error);
        if error != self.error {
            tracing::warn!(
                volume = self.record.name,
                error,
                "could not change a replicated volume, retrying"
            );
            self.error = error;
        }
    }

    async fn observe(&mut self) -> Result<Report, Error> {
        if self.record.generation > self.generation {
            self.generation = self.record.generation;
            // The number only reveals a restored store. A disk that cannot take it must not hold up a failover.
            if let Err(error) = self.files.set_generation(self.generation) {
                tracing::warn!(volume = self.record.name, %error, "could not store a volume's generation");
            }
        }
        if self.events.is_none() {
            self.events = Some(Events::of(&self.record.id).await?);
        }
        if self.endpoint.is_none() {
            self.endpoint = Some(tunnel::open(&self.agent)?);
        }
        let mut own = Report::default();
        own.generation = self.generation;
        own.copy = self.files.present_copy();
        own.endpoint.clone_from(&self.endpoint);
        let attachment = self.files.attachment();
        if let Some(device) = self.resource.state().await?
            && !attachment.id.is_empty()
        {
            own.attachment = attachment.id;
            own.joined = attachment.joined;
            own.cut = attachment.cut;
            own.device = device;
            own.capacity = backing::capacity(&self.files.copy(own.copy));
            own.filesystem = attachment.filesystem;
            if attachment.has_failed {
                own.device.disk = Disk::Failed;
            }
        }
        let since = self.suspended_since.unwrap_or_else(Instant::now);
        self.suspended_since = own.device.is_suspended.then_some(since);
        let since = self.connecting_since.unwrap_or_else(Instant::now);
        self.connecting_since = (own.device.link == Link::Connecting).then_some(since);
        let is_open = own.device.is_primary && self.record.primary.machine == self.agent.machine;
        files::set_link(&self.record.name, &self.resource.device(), is_open && !self.record.is_removed)
            .map_err(failed_to("link the volume's name to its device"))?;
        Ok(own)
    }

    /// Reports on the copy. A copy that should exist and does not counts as failed. That report stays until the volume
    /// has two copies again, so that the leader does not choose this machine a second time.
    fn report(&self, mut own: Report) {
        let record = &self.record;
        let report = match record.member(&self.agent.machine) {
            _ if own.copy != 0 => Some(own),
            _ if record.is_removed => None,
            Some(_) if record.is_new && own.error.is_empty() => None,
            Some(member) => {
                own.copy = member.copy;
                Some(own)
            }
            None if record.is_secondary_current => None,
            None => self.reports.borrow().clone().filter(|last| last.attachment.is_empty()),
        };
        let is_deletion = report.is_none();
        self.reports.send_if_modified(|last| std::mem::replace(last, report) != *last || is_deletion);
    }

    async fn perform(&self, action: Action, own: &Report) -> Result<(), Error> {
        let resource = &self.resource;
        let file = self.files.copy(own.copy);
        let mut attachment = self.files.attachment();
        match action {
            Action::Create { copy, content } => {
                creation::create(&self.agent, &self.record, copy, content).await
            }
            Action::Attach => {
                take_down(resource, &self.files).await?;
                resource.attach(&file).await?;
                let id = format!("{:032x}", rand::random::<u128>());
                save(&self.files, &Attachment { id, minor: self.record.minor, ..Attachment::default() })
            }
            Action::Connect => self.connect(attachment).await,
            Action::Cut => {
                disconnect(resource, &attachment).await?;
                let flushed = blocking(move || backing::flush(&file)).await;
                attachment.has_failed |= flushed.is_err();
                attachment.cut = self.record.link;
                save(&self.files, &attachment).and(flushed)
            }
            Action::Promote => resource.promote().await,
            Action::Resume => resource.resume().await,
            Action::Demote => resource.demote().await,
            Action::Delete => self.delete(own.copy).await,
            Action::Reserve { size } => blocking(move || backing::reserve(&file, size)).await,
            Action::GrowDevice { size } => self.grow_device(size).await,
            _ => Err(failed_to(format!("perform {action:?}"))(io::ErrorKind::Unsupported)),
        }
    }

    async fn grow_device(&self, size: u64) -> Result<(), Error> {
        self.resource.grow().await?;
        let (checks, pause) = SIZE_CHECKS;
        for _ in 0..checks {
            if self.resource.state().await?.is_some_and(|device| device.size >= size) {
                return Ok(());
            }
            sleep(pause).await;
        }
        Err(failed_to("agree on the new size with the other machine")(io::ErrorKind::TimedOut))
    }

    async fn connect(&self, mut attachment: Attachment) -> Result<(), Error> {
        let machine = &self.agent.machine;
        let ends = [self.record.member(machine), self.record.peer(machine)].map(|it| tunnel::address(it?));
        let [Some(own), Some(peer)] = ends else {
            return Err(failed_to("read the tunnel's keys in the record")(io::ErrorKind::InvalidData));
        };
        self.resource.withdraw_permit()?;
        disconnect(&self.resource, &attachment).await?;
        tunnel::admit_peers(&self.agent)?;
        attachment.joined = self.record.link;
        attachment.ends = Some([own, peer]);
        save(&self.files, &attachment)?;
        self.resource.connect((own, DEVICE), (peer, DEVICE), self.record.primary.machine != *machine).await
    }

    /// Removes the engine's entry for the volume, which only names the device. If the entry stays, it fails to mount.
    async fn remove_from_engine(&self) {
        let engine = self.agent.engine();
        let path = format!("/volumes/{}", self.record.name);
        let entry = engine.json::<serde_json::Value>(&engine_client::Request::get(path.clone())).await;
        let device = entry.ok().and_then(|entry| Some(entry["Options"]["device"].as_str()?.to_owned()));
        if device.is_some_and(|device| device.starts_with(replication_core::DEVICES))
            && let Err(error) = engine.call(&engine_client::Request::new(http::Method::DELETE, path)).await
        {
            tracing::info!(volume = self.record.name, %error, "the engine keeps its entry for a deleted copy");
        }
    }
}

async fn disconnect(resource: &Resource, attachment: &Attachment) -> Result<(), Error> {
    let is_connected = resource.state().await?.is_some_and(|device| device.link != Link::StandAlone);
    match attachment.ends {
        Some([own, peer]) if is_connected => resource.disconnect((own, DEVICE), (peer, DEVICE)).await,
        _ => Ok(()),
    }
}

/// Ends the attachment before the device, so that no later device can pass for this one.
pub(crate) async fn take_down(resource: &Resource, files: &Files) -> Result<(), Error> {
    save(files, &Attachment::default())?;
    resource.down(&files.copy(files.present_copy())).await
}

fn save(files: &Files, attachment: &Attachment) -> Result<(), Error> {
    files.set_attachment(attachment).map_err(failed_to("note the state of the copy"))
}
