//! The driver itself: makes one droplet, and never a second; removes all that was made.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use machine_cloud::credentials::{self, Secrets};
use machine_cloud::{Call, Owner, Timing};
use machine_core::driver::{Driver, DriverError, ErrorKind, Event, MachineDir, Session, SshEndpoint};
use machine_core::ports::ENGINE_PORT;
use machine_provision::{generate_login_key, provision, require_hostbox, wait_for_login};
use machine_store::write_atomic;
use machine_types::State;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::api::{Api, ApiError, Droplet};
use crate::config::{DropletConfig, TOKEN_VARIABLE};
use crate::{droplets, files};

const PRIVATE_ADDRESS: &str = "PrivateIPAddress";
const DIAL: Duration = Duration::from_secs(5);
/// DigitalOcean's limit on user data, in bytes.
pub(crate) const MAX_USER_DATA: usize = 64 * 1024;

/// One machine as a droplet.
pub struct DigitalOceanDriver {
    config: DropletConfig,
    pub(crate) token: Option<String>,
    timing: Timing,
    private_address: Option<String>,
    pub(crate) creation: Creation,
}

/// What only `create` needs, and `config.json` does not store.
#[derive(Default)]
pub(crate) struct Creation {
    pub(crate) secrets: Secrets,
    pub(crate) hostbox: Option<PathBuf>,
    pub(crate) user_data: String,
}

/// What may exist and must be removed with the machine.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Cleanup {
    endpoint: String,
    /// Droplets are found by it.
    droplet_tag: Option<String>,
    /// Keys are found by it.
    key_name: Option<String>,
}

impl DigitalOceanDriver {
    /// A driver for such a droplet; without a token it is read from the environment when it is needed.
    #[must_use]
    pub fn new(config: DropletConfig, token: Option<String>) -> Self {
        Self {
            config,
            token,
            timing: Timing::default(),
            private_address: None,
            creation: Creation::default(),
        }
    }

    /// A driver for what `config.json` keeps.
    ///
    /// # Errors
    /// That does not describe a droplet.
    pub fn load(data: Value) -> Result<Self, DriverError> {
        let mut config: DropletConfig = serde_json::from_value(data)
            .map_err(|error| DriverError::failed("config.json does not describe a droplet").source(error))?;
        let private_address =
            config.docker_machine.remove(PRIVATE_ADDRESS).and_then(|it| Some(it.as_str()?.into()));
        Ok(Self { private_address, ..Self::new(config, None) })
    }

    /// Changes its timeouts.
    #[must_use]
    pub fn with_timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    pub(crate) fn api(&self) -> Result<(Runtime, Api), DriverError> {
        let from_env = || std::env::var(TOKEN_VARIABLE).ok();
        let token = self.token.clone().or_else(|| self.config.kept_token()).filter(|token| !token.is_empty());
        let token = token.or_else(from_env).filter(|token| !token.is_empty());
        let token = token.ok_or_else(|| {
            DriverError::check("there is no token for DigitalOcean")
                .hint(format!("set {TOKEN_VARIABLE}; the token is not stored"))
        })?;
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| DriverError::failed("could not start").source(error))?;
        let api =
            Api::new(self.config.endpoint(), &token, self.timing).map_err(|error| self.failed(error))?;
        Ok((runtime, api))
    }

    fn failed(&self, error: ApiError) -> DriverError {
        let hint = match &error {
            ApiError::Refused { status: 401, .. } => format!("is {TOKEN_VARIABLE} right?"),
            ApiError::Refused { status: 403, .. } => {
                "the token must read, create, change and remove droplets and ssh keys, and create images and tags"
                    .to_owned()
            }
            ApiError::Refused { status: 422, .. } => {
                "look at the flags --digitalocean-region, -size and -image".to_owned()
            }
            ApiError::Lost { .. } => "try again; what exists already is found by its tag".to_owned(),
            _ => String::new(),
        };
        DriverError::failed(format!("droplet of machine `{}`", self.config.machine_name))
            .source(error)
            .hint(hint)
    }

    fn write_cleanup_list(&self, place: &MachineDir, key_name: &str) -> Result<(), DriverError> {
        let cleanup = Cleanup {
            endpoint: self.config.endpoint().to_owned(),
            droplet_tag: Some(self.config.tag()),
            key_name: Some(key_name.to_owned()),
        };
        let text = serde_json::to_vec_pretty(&cleanup).expect("it is plain JSON");
        write_atomic(&place.dir.join(files::CLEANUP), &text, 0o600)
            .map_err(|error| DriverError::failed("could not write the cleanup list").source(error))
    }

    fn launch(&mut self, session: &Session<'_>, user_data: &str) -> Result<(), DriverError> {
        let (public, tags) = (generate_login_key(session.place)?, Owner::of(session.place)?.tags());
        let (runtime, api) = self.api()?;
        credentials::save(session.place, &self.creation.secrets)?;
        let mut config = self.config.clone();
        config.tags.extend(tags.iter().filter(|tag| **tag != self.config.tag()).cloned());
        if config.image.contains("://") {
            let call = Call::of(session, self.timing);
            let _lock = call.lock_imports(session.place)?;
            let image =
                self.run(&runtime, session, api.import_image(&call, &config.image, &config.region))?;
            config.image = image.map_err(|error| self.failed(error))?.to_string();
        }
        // Keys have no tags, so the name holds them.
        let key_name = tags.join(" ");
        self.write_cleanup_list(session.place, &key_name)?;
        session.observer.notice(Event::Step("creating the droplet".into()));
        let droplet = self.run(&runtime, session, async {
            // Without a key DigitalOcean sends a password by mail.
            let key = api.key(&key_name, &public).await?;
            droplets::find_or_create(&api, &config, key, user_data).await
        })?;
        self.config.droplet_id = droplet.map_err(|error| self.failed(error))?.id;
        let droplet = runtime.block_on(self.wait_until_active(&api, session, self.config.droplet_id))?;
        self.config.ip_address = droplet.address().unwrap_or_default().to_owned();
        self.private_address = droplet.private_address();
        Ok(())
    }

    fn socket(&self, port: u16) -> Result<SocketAddr, DriverError> {
        let address =
            self.config.ip_address.parse().map_err(|_| DriverError::failed("the droplet has no address"))?;
        Ok(SocketAddr::new(address, port))
    }

    /// Waits until it runs and has an address. Right after it was made it may be unknown for a while.
    async fn wait_until_active(
        &self,
        api: &Api,
        session: &Session<'_>,
        id: u64,
    ) -> Result<Droplet, DriverError> {
        let start = Instant::now();
        loop {
            session.cancel.check()?;
            match api.droplet(id).await {
                Ok(droplet) if droplet.status == "active" && droplet.address().is_some() => {
                    return Ok(droplet);
                }
                Ok(_) => {}
                Err(ApiError::Gone(_)) if start.elapsed() < api.timing().settle => {}
                Err(error) => return Err(self.failed(error)),
            }
            if start.elapsed() >= api.timing().boot {
                return Err(DriverError::new(
                    ErrorKind::TimedOut,
                    format!("droplet {id} has no address after {} s", api.timing().boot.as_secs()),
                )
                .hint("look at it in DigitalOcean's control panel"));
            }
            tokio::time::sleep(api.timing().poll).await;
        }
    }

    /// Runs calls until they are done or the user gives up. What was begun then is found by its tag.
    fn run<T>(
        &self,
        runtime: &Runtime,
        session: &Session<'_>,
        calls: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<Result<T, ApiError>, DriverError> {
        let cancelled = async {
            while !session.cancel.is_cancelled() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        runtime.block_on(async {
            tokio::select! {
                done = calls => Ok(done),
                () = cancelled => Err(DriverError::cancelled()),
            }
        })
    }

    fn droplet_id(&self) -> Result<u64, DriverError> {
        match self.config.droplet_id {
            0 => Err(DriverError::failed(format!("machine `{}` has no droplet", self.config.machine_name))),
            id => Ok(id),
        }
    }

    /// An action failed, of which the flags of `create` know nothing.
    fn action_failed(&self, error: ApiError) -> DriverError {
        let is_refused = matches!(error, ApiError::Refused { status: 200 | 422, .. });
        let failed = self.failed(error);
        if is_refused {
            failed.hint("see the droplet's history in DigitalOcean's control panel")
        } else {
            failed
        }
    }

    /// As by pulling the plug.
    fn power_off(&self, session: &Session<'_>) -> Result<(), DriverError> {
        let (id, (runtime, api)) = (self.droplet_id()?, self.api()?);
        let limit = api.timing().call;
        let is_off = self.run(&runtime, session, async {
            api.act(id, "power_off").await?;
            // Its status follows a few seconds after the action.
            api.is_off_within(id, limit).await
        })?;
        match is_off.map_err(|error| self.action_failed(error))? {
            true => Ok(()),
            false => Err(DriverError::new(
                ErrorKind::TimedOut,
                format!("droplet {id} is still on {} s after it was powered off", limit.as_secs()),
            )
            .hint("look at it in DigitalOcean's control panel")),
        }
    }

    /// Removes a droplet that docker-machine made: it has no tag of ours, only numbers.
    fn remove_foreign(&self) -> Result<(), DriverError> {
        if self.config.docker_machine.is_empty() || self.config.droplet_id == 0 {
            return Ok(());
        }
        let (runtime, api) = self.api()?;
        let gone = runtime.block_on(async {
            api.delete_droplet(self.config.droplet_id).await?;
            match self.config.kept_key() {
                Some(key) => api.delete_key(key).await,
                None => Ok(()),
            }
        });
        gone.map_err(|error| self.failed(error))
    }
}

impl Driver for DigitalOceanDriver {
    fn name(&self) -> &'static str {
        crate::NAME
    }

    fn data(&self) -> Value {
        let mut config = self.config.clone();
        config
            .docker_machine
            .extend(self.private_address.clone().map(|it| (PRIVATE_ADDRESS.into(), it.into())));
        serde_json::to_value(config).expect("a configuration is plain JSON")
    }

    fn check(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        if self.config.image.is_empty() {
            return Err(DriverError::check("DigitalOcean imports images from a URL, and there is none").hint(
                "put the file of `rmachine image disk hostos.qcow2.gz` on a web server and add `--digitalocean-image URL`, \
                 or use a distribution: `--digitalocean-image ubuntu-24-04-x64`",
            ));
        }
        if self.has_own_ssh() {
            require_hostbox(self.creation.hostbox.as_deref())?;
        }
        let (runtime, api) = self.api()?;
        // Reports a bad token before anything is made.
        runtime
            .block_on(api.droplets(&self.config.tag()))
            .map(drop)
            .map_err(|error| DriverError { kind: ErrorKind::Check, ..self.failed(error) })
    }

    fn allocate(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        if !self.has_own_ssh() || self.address().is_some() {
            return Ok(());
        }
        self.launch(session, &self.creation.user_data.clone())
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        if self.has_own_ssh() {
            self.allocate(session)?;
            let shell = wait_for_login(session, self.socket(self.config.ssh_port)?, &self.config.ssh_user)?;
            return provision(&shell, self.creation.hostbox.as_deref(), ignition, session);
        }
        if ignition.len() > MAX_USER_DATA {
            return Err(DriverError::check(format!(
                "the machine's Ignition config has {} bytes; DigitalOcean accepts {MAX_USER_DATA}",
                ignition.len()
            ))
            .hint("in the file of `--ignition`, name large files by URL instead of `data:`"));
        }
        self.launch(session, &String::from_utf8_lossy(ignition))
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let (id, (runtime, api)) = (self.droplet_id()?, self.api()?);
        let done = self.run(&runtime, session, async {
            if api.idle(id).await?.status == "active" { Ok(()) } else { api.act(id, "power_on").await }
        })?;
        done.map_err(|error| self.action_failed(error))
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let address = self.socket(ENGINE_PORT)?;
        let start = Instant::now();
        while start.elapsed() < session.ready_limit {
            session.cancel.check()?;
            if TcpStream::connect_timeout(&address, DIAL).is_ok() {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(500));
        }
        Err(DriverError::new(
            ErrorKind::TimedOut,
            format!("nothing listens at {address} after {} s", session.ready_limit.as_secs()),
        ))
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let (id, (runtime, api)) = (self.droplet_id()?, self.api()?);
        let limit = api.timing().shutdown();
        let is_off = self.run(&runtime, session, async {
            if api.droplet(id).await?.status == "off" {
                return Ok(true);
            }
            api.act(id, "shutdown").await?;
            api.is_off_within(id, limit).await
        })?;
        let reason = match is_off {
            Ok(true) => return Ok(()),
            Ok(false) => format!("it is still on after {} s", limit.as_secs()),
            Err(error @ ApiError::Gone(_)) => return Err(self.action_failed(error)),
            Err(error) => error.to_string(),
        };
        session.observer.notice(Event::Warning(format!(
            "machine `{}` does not shut down and is powered off: {reason}",
            self.config.machine_name
        )));
        self.power_off(session)
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.power_off(session)
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let path = session.place.dir.join(files::CLEANUP);
        if !path.exists() {
            return self.remove_foreign();
        }
        let cleanup: Cleanup = machine_store::read(&path)
            .ok()
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_else(|| Cleanup {
                droplet_tag: Some(self.config.tag()),
                key_name: Some(self.config.tag()),
                ..Cleanup::default()
            });
        let public = fs::read_to_string(session.place.dir.join(files::PUBLIC_KEY)).ok();
        let (runtime, api) = self.api()?;
        let gone = runtime.block_on(async {
            if let Some(tag) = &cleanup.droplet_tag {
                droplets::remove(&api, tag).await?;
            }
            if let Some(name) = &cleanup.key_name {
                api.delete_key_named(name, public.as_deref()).await?;
            }
            Ok::<_, ApiError>(())
        });
        gone.map_err(|error| self.failed(error))?;
        self.config.droplet_id = 0;
        fs::remove_file(&path)
            .map_err(|error| DriverError::failed("could not delete the cleanup list").source(error))
    }

    fn state(&self, _place: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        if self.config.droplet_id == 0 {
            return Ok(State::Stopped);
        }
        let (runtime, api) = self.api()?;
        let id = self.config.droplet_id;
        match runtime.block_on(async { tokio::time::timeout(limit, api.droplet(id)).await }) {
            Err(_) => Ok(State::Timeout),
            Ok(Ok(droplet)) => Ok(match droplet.status.as_str() {
                "active" => State::Running,
                "new" => State::Starting,
                _ => State::Stopped,
            }),
            Ok(Err(ApiError::Gone(_))) => {
                Err(DriverError::failed(format!("droplet {} is gone", self.config.droplet_id))
                    .hint(format!("`rmachine rm {}` forgets it", self.config.machine_name)))
            }
            Ok(Err(error)) => Err(self.failed(error)),
        }
    }

    fn address(&self) -> Option<String> {
        (!self.config.ip_address.is_empty()).then(|| self.config.ip_address.clone())
    }

    fn private_address(&self) -> Option<String> {
        self.private_address.clone()
    }

    fn login_user(&self) -> &str {
        &self.config.ssh_user
    }

    fn has_own_ssh(&self) -> bool {
        self.config.boots_distribution()
    }

    fn engine_url(&self) -> Option<String> {
        self.address().map(|address| format!("tcp://{address}:{ENGINE_PORT}"))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        let (port, user) = (self.config.ssh_port, self.config.ssh_user.clone());
        self.address().map(|host| SshEndpoint { host, port, user })
    }

    fn certificate_names(&self) -> Vec<String> {
        let mut names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        names.extend(self.address());
        names
    }
}
