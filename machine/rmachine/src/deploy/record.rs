//! A stack's record: which command manages the stack, whether its last deployment has finished, and who deploys it now.
//!
//! The record is in the labels of a config. The role `deploy` may write configs but not the store, an update names the
//! version that it replaces, and `docker stack rm` removes the config with its stack. The holder of the lock rewrites
//! the record regularly. Others take the lock once the record has stopped changing, so no clocks are compared.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use compose_core::NAMESPACE_LABEL;
use engine_client::Request;
use machine_cluster::users;
use machine_control::context::variable;
use machine_control::failure::{self, Failure};
use machine_control::machine::Machine;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use super::swarm::{self, Swarm, id_of, name_of, stack_of, text};
use crate::manager::Manager;

const LABEL: &str = "rmachine.deployment";
/// The word "record" in base64, because a config cannot be empty.
const CONTENT: &str = "cmVjb3Jk";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
const EXPIRY: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const WAIT_TIMEOUT: Duration = Duration::from_secs(1800);
/// How often the lock is requested again after a refusal, which normally means that another command was faster.
const MAX_REFUSALS: usize = 5;

/// The command that manages a stack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Owner {
    Apply,
    Deploy,
    /// No deployment has changed the stack yet.
    #[default]
    #[serde(other)]
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Record {
    pub(crate) owner: Owner,
    /// Whether a deployment has begun, and has neither succeeded nor gone back.
    pub(crate) is_unfinished: bool,
    /// The services that the unfinished deployment has updated.
    pub(super) updated: Vec<Updated>,
    /// The user and the workstation that hold the lock, or empty.
    holder: String,
    /// The random id of the command that holds the lock.
    token: String,
}

/// A service that a deployment has updated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Updated {
    pub(super) service: String,
    /// The service's version before the update.
    pub(super) version: u64,
    /// When the update was about to be sent.
    pub(super) at: swarm_api::Timestamp,
}

impl Record {
    /// Returns the stack's record, which is empty if the stack has none.
    pub(crate) fn read(swarm: &Swarm<'_>, stack: &str) -> Result<Self, Failure> {
        Ok(fetch(swarm, stack)?.as_ref().map(Self::in_config).unwrap_or_default())
    }

    /// Returns all records with the names of their stacks.
    pub(crate) fn all(swarm: &Swarm<'_>) -> Result<Vec<(String, Self)>, Failure> {
        let configs = swarm.list(&Request::get("/configs").with_filters(&[("label", &[LABEL])]))?;
        Ok(configs.iter().filter_map(|it| Some((stack_of(it)?.to_owned(), Self::in_config(it)))).collect())
    }

    /// A damaged record counts as empty, and the next deployment replaces it.
    fn in_config(config: &Value) -> Self {
        serde_json::from_str(text(&config["Spec"]["Labels"][LABEL])).unwrap_or_default()
    }

    fn request(&self, stack: &str, config: Option<&Value>) -> Request {
        let labels = json!({ NAMESPACE_LABEL: stack, LABEL: json!(self).to_string() });
        let mut spec = json!({ "Name": config_name(stack), "Labels": labels });
        if let Some(config) = config {
            return swarm::update("config", config, &spec);
        }
        spec["Data"] = CONTENT.into();
        swarm::creation("config", &spec)
    }
}

fn config_name(stack: &str) -> String {
    // A config's name has at most 64 characters.
    format!("{stack:.55}_rmachine")
}

fn fetch(swarm: &Swarm<'_>, stack: &str) -> Result<Option<Value>, Failure> {
    let name = config_name(stack);
    let config = swarm.find(&Request::get(format!("/configs/{name}")))?.filter(|it| name_of(it) == name);
    if config.as_ref().is_some_and(|it| stack_of(it) != Some(stack) || it["Spec"]["Labels"][LABEL].is_null())
    {
        return Err(Failure::new(format!("the config {name} is in the way of the record of stack {stack}"))
            .hint("remove that config, or give the stack another name"));
    }
    Ok(config)
}

/// The exclusive right to change a stack. Dropping it releases the stack.
pub(crate) struct Lock {
    claim: Arc<Claim>,
    stop: mpsc::Sender<()>,
    keeper: Option<JoinHandle<()>>,
}

struct Claim {
    stack: String,
    token: String,
    /// Keeps the command and its renewals from writing at the same time.
    writing: Mutex<()>,
}

impl Lock {
    /// Waits until no other command deploys the stack.
    pub(crate) fn take(swarm: &Swarm<'_>, stack: &str) -> Result<Self, Failure> {
        let token = Uuid::new_v4().simple().to_string();
        let claim = Arc::new(Claim { stack: stack.to_owned(), token, writing: Mutex::new(()) });
        claim.acquire(swarm)?;
        let (stop, stopped) = mpsc::channel();
        let context = swarm.context.uninterrupted();
        let cluster = swarm.cluster.clone();
        let machine = swarm.manager().machine.record.name.clone();
        let own = Arc::clone(&claim);
        let keeper = thread::spawn(move || {
            let connect = || {
                let same = Machine::load(&context, &machine);
                match same.and_then(Manager::at) {
                    Ok(manager) => Ok(Swarm::new(&context, &cluster, manager)),
                    Err(_) => Swarm::connect(&context, &cluster),
                }
            };
            while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The command notices a lost lock before its next change.
                if let Err(failure) = connect().and_then(|swarm| own.edit(&swarm, |_| {})) {
                    tracing::debug!(why = failure.message, "lock of the stack not renewed");
                }
            }
            failure::warn(connect().and_then(|swarm| own.release(&swarm)));
        });
        Ok(Self { claim, stop, keeper: Some(keeper) })
    }

    /// Changes the record. Fails if another command has taken the lock.
    pub(super) fn edit(&self, swarm: &Swarm<'_>, edit: impl FnOnce(&mut Record)) -> Result<(), Failure> {
        self.claim.edit(swarm, edit)
    }

    /// Fails if another command has taken the lock.
    pub(super) fn check(&self, swarm: &Swarm<'_>) -> Result<(), Failure> {
        self.claim.held(swarm)?.map(drop).ok_or_else(|| self.claim.lost())
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Both fail only if the thread has ended already.
        let _ = self.stop.send(());
        let _ = self.keeper.take().map(JoinHandle::join);
    }
}

impl Claim {
    fn acquire(&self, swarm: &Swarm<'_>) -> Result<(), Failure> {
        let stack = &self.stack;
        let began = Instant::now();
        let mut seen: Option<(Value, Instant)> = None;
        let mut refusals = 0;
        while began.elapsed() < WAIT_TIMEOUT {
            let config = fetch(swarm, stack)?;
            let record = config.as_ref().map(Record::in_config).unwrap_or_default();
            if record.token == self.token {
                return Ok(());
            }
            let version = config.as_ref().map(|it| it["Version"].clone()).unwrap_or_default();
            let has_expired =
                seen.as_ref().is_some_and(|(it, since)| *it == version && since.elapsed() >= EXPIRY);
            if record.token.is_empty() || has_expired {
                let record = Record { holder: holder(swarm), token: self.token.clone(), ..record };
                match swarm.change(&format!("lock stack {stack}"), &record.request(stack, config.as_ref())) {
                    Ok(_) => return Ok(()),
                    Err(failure) if refusals == MAX_REFUSALS => return Err(failure),
                    Err(_) => refusals += 1,
                }
            } else if seen.as_ref().is_none_or(|(it, _)| *it != version) {
                if seen.is_none() {
                    eprintln!(
                        "waiting for {}, who is deploying stack {stack}; if that command was killed, this takes {} s",
                        record.holder.replace(char::is_control, " "),
                        EXPIRY.as_secs()
                    );
                }
                seen = Some((version, Instant::now()));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(Failure::new(format!("another command is still deploying stack {stack}")).hint("try again later"))
    }

    /// Returns the record's config, if this claim still has the lock.
    fn held(&self, swarm: &Swarm<'_>) -> Result<Option<Value>, Failure> {
        Ok(fetch(swarm, &self.stack)?.filter(|config| Record::in_config(config).token == self.token))
    }

    fn lost(&self) -> Failure {
        Failure::new(format!("another command has taken over or removed stack {}", self.stack))
            .hint("repeat this command to see what is left to do")
    }

    fn edit(&self, swarm: &Swarm<'_>, edit: impl FnOnce(&mut Record)) -> Result<(), Failure> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let config = self.held(swarm)?.ok_or_else(|| self.lost())?;
        let mut record = Record::in_config(&config);
        edit(&mut record);
        let what = format!("write the record of stack {}", self.stack);
        swarm.change(&what, &record.request(&self.stack, Some(&config))).map(drop)
    }

    /// Releases the lock. A record that says nothing else is removed.
    fn release(&self, swarm: &Swarm<'_>) -> Result<(), Failure> {
        let Some(config) = self.held(swarm)? else { return Ok(()) };
        let record = Record { holder: String::new(), token: String::new(), ..Record::in_config(&config) };
        let request = if record.owner == Owner::Unknown && !record.is_unfinished {
            Request::new(http::Method::DELETE, format!("/configs/{}", id_of(&config)))
        } else {
            record.request(&self.stack, Some(&config))
        };
        swarm.change(&format!("unlock stack {}", self.stack), &request).map(drop)
    }
}

fn holder(swarm: &Swarm<'_>) -> String {
    let user = users::name(&swarm.context.store.cluster(swarm.cluster)).or_else(|| variable("USER"));
    let workstation = nix::unistd::gethostname().unwrap_or_default();
    format!("{} on {}", user.as_deref().unwrap_or("an administrator"), workstation.to_string_lossy())
}
