//! Handles sessions, which are connections on which the client serves its files, secrets, ssh agents and credentials.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_build::BoxFuture;
use engine_build::solve::{AgentConnection, Client, Directory, Filter};
use engine_image::Store;
use engine_image::registry::{Auth, AuthConfigs};
use http::HeaderMap;

use crate::messages::session::{Credentials, Data, Name};
use crate::{State, files};
use engine_grpc::{self as grpc, Channel, Code, Status, Transport};

/// The URL prefix of an archive that the client streams. The archive's ID follows it.
pub(crate) const UPLOAD_PREFIX: &str = "http://buildkit-session/";

/// The headers with which a client opens its session.
#[derive(Debug)]
pub struct SessionHead {
    id: String,
    shared_key: String,
}

impl SessionHead {
    /// Parses a session's headers. Returns `None` if the session ID is missing.
    pub fn from_headers(headers: &HeaderMap) -> Option<SessionHead> {
        let text =
            |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        Some(SessionHead {
            id: text("x-docker-expose-session-uuid").filter(|id| !id.is_empty())?,
            shared_key: text("x-docker-expose-session-sharedkey").unwrap_or_default(),
        })
    }
}

pub(crate) struct Session {
    /// A key that is the same each time one client builds the same directory. May be empty.
    shared_key: String,
    pub(crate) channel: Channel,
}

/// Makes the client session available to builds until its connection closes.
pub(crate) async fn serve(state: &State, head: SessionHead, transport: impl Transport) -> Result<(), Status> {
    let (channel, connection) = grpc::connect(transport).await?;
    let shared_key = head.shared_key;
    let _registration = state.sessions.register(&head.id, Arc::new(Session { shared_key, channel }))?;
    connection.await;
    Ok(())
}

/// The client of one build, as the solver sees it.
#[derive(Clone)]
pub(crate) struct SessionClient {
    pub(crate) state: Arc<State>,
    pub(crate) session: Option<Arc<Session>>,
    /// The session ID for each directory that another session serves.
    pub(crate) shared_sessions: BTreeMap<String, String>,
    /// For each named context's directory, a key that is appended to the session's shared key to identify that
    /// directory. An empty key means that the directory cannot be identified.
    pub(crate) directory_keys: BTreeMap<String, String>,
    /// Credentials that came with the request.
    pub(crate) auths: AuthConfigs,
}

impl SessionClient {
    /// Waits for the session, if the client has named one.
    pub(crate) async fn connect(state: &Arc<State>, id: &str) -> Result<SessionClient, Status> {
        let session = if id.is_empty() { None } else { Some(state.sessions.wait(id).await?) };
        Ok(SessionClient {
            state: state.clone(),
            session,
            shared_sessions: BTreeMap::new(),
            directory_keys: BTreeMap::new(),
            auths: AuthConfigs::default(),
        })
    }

    pub(crate) fn channel(&self) -> Result<&Channel, Status> {
        self.session.as_ref().map(|session| &session.channel).ok_or_else(no_session)
    }

    /// Unpacks the archive that the client reads from its standard input.
    pub(crate) async fn pull_upload(&self, store: Store, id: &str) -> Result<Directory, Status> {
        let metadata = [("urlhost".into(), "buildkit-session".into()), ("urlpath".into(), format!("/{id}"))];
        let (sender, mut receiver) = self.channel()?.open("/moby.upload.v1.Upload/Pull", &metadata).await?;
        sender.close();
        let (pipe, archive) = engine_image::pipe::pipe();
        let unpacking = tokio::task::spawn_blocking(move || Directory::unpack(&store, archive));
        // If unpacking fails, `send` returns false, and the unpacking task returns the error below.
        while let Some(piece) = receiver.next::<Data>().await?
            && pipe.send(piece.data).await
        {}
        pipe.finish().await;
        unpacking.await?.map_err(crate::progress::status_of)
    }

    async fn session_of(&self, directory: &str) -> Result<Arc<Session>, Status> {
        match self.shared_sessions.get(directory) {
            Some(id) => self.state.sessions.wait(id).await,
            None => self.session.clone().ok_or_else(no_session),
        }
    }

    /// Requests a named item from the client. Returns `None` if the client lacks the service or the item.
    async fn look_up<M: prost::Message + Default>(
        &self,
        method: &str,
        name: &str,
    ) -> Result<Option<M>, String> {
        let Ok(channel) = self.channel() else { return Ok(None) };
        match channel.unary(method, &Name { name: name.to_owned() }).await {
            Ok(response) => Ok(Some(response)),
            Err(status) if status.is(Code::NotFound) || status.is(Code::Unimplemented) => Ok(None),
            Err(status) => Err(status.message),
        }
    }
}

impl Client for SessionClient {
    fn read_files<'a>(
        &'a self,
        directory: &'a str,
        paths: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Option<Vec<u8>>>, String>> {
        in_words(async move {
            files::read_files(&self.session_of(directory).await?.channel, directory, paths).await
        })
    }

    fn fetch<'a>(
        &'a self,
        directory: &'a str,
        filter: &'a Filter,
        transferred: &'a (dyn Fn(u64) + Send + Sync),
    ) -> BoxFuture<'a, Result<Directory, String>> {
        in_words(async move {
            let session = self.session_of(directory).await?;
            let shared_key = match self.directory_keys.get(directory) {
                None => session.shared_key.clone(),
                Some(own) if own.is_empty() => String::new(),
                Some(own) => format!("{}/{own}", session.shared_key),
            };
            let key = (shared_key, directory.to_owned());
            self.state.contexts.fetch(&session.channel, key, filter, transferred).await
        })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, String>> {
        Box::pin(async move {
            let secret = self.look_up::<Data>("/moby.buildkit.secrets.v1.Secrets/GetSecret", id).await?;
            Ok(secret.map(|secret| secret.data.into()))
        })
    }

    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            matches!(self.look_up("/moby.sshforward.v1.SSH/CheckAgent", id).await, Ok(Some(())))
        })
    }

    fn forward_agent<'a>(
        &'a self,
        id: &'a str,
        connection: AgentConnection,
    ) -> BoxFuture<'a, Result<(), String>> {
        in_words(async move {
            let metadata = [("buildkit.ssh.id".to_owned(), id.to_owned())];
            let (sender, mut receiver) =
                self.channel()?.open("/moby.sshforward.v1.SSH/ForwardAgent", &metadata).await?;
            // The agent's last answer may still be on its way.
            let half_close = || {
                sender.close();
                true
            };
            grpc::relay(connection, &sender, &mut receiver, half_close).await
        })
    }

    fn credentials<'a>(&'a self, domain: &'a str) -> BoxFuture<'a, Auth> {
        Box::pin(async move {
            let host = if domain == "docker.io" { "registry-1.docker.io" } else { domain };
            let found =
                self.look_up("/moby.filesync.v1.Auth/Credentials", host).await.unwrap_or_else(|error| {
                    tracing::warn!(registry = host, error, "the client could not provide credentials");
                    None
                });
            match found {
                Some(Credentials { username, secret }) if !username.is_empty() => {
                    Auth { username, password: secret, ..Auth::default() }
                }
                Some(Credentials { secret, .. }) if !secret.is_empty() => {
                    Auth { identity_token: secret, ..Auth::default() }
                }
                _ => self.auths.of(domain),
            }
        })
    }
}

fn in_words<'a, T>(
    work: impl Future<Output = Result<T, Status>> + Send + 'a,
) -> BoxFuture<'a, Result<T, String>> {
    Box::pin(async move { work.await.map_err(|status| status.message) })
}

fn no_session() -> Status {
    Status::failed("the build needs files from the client, but the client has no session")
}
