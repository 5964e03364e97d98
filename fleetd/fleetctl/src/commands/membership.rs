//! Implements the membership commands `init`, `token`, `join`, `discover`, `leave`, `remove` and `list-members`.

use std::time::{Duration, Instant};

use fleet_join::{
    Authority, CertificateRole, Identity, JoinOrder, JoinToken, Joined, MEMBER_LIFE, MemberRole,
    SigningRequest,
};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cli::{DiscoverArgs, InitArgs, JoinArgs, LeaveArgs, RemoveArgs, TokenArgs};
use crate::client::Client;
use crate::error::CliError;
use crate::machines::Machines;
use crate::table;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Creates the CA of a new cluster, and the certificate of its first manager.
pub(crate) fn init(args: &InitArgs) -> Result<u8, CliError> {
    let identity = Identity::at(&args.dir);
    refuse_second(&identity)?;
    let id = machine_id(args.id.as_deref())?;
    let now = OffsetDateTime::now_utc();
    let joined = || -> Result<Joined, fleet_join::PkiError> {
        let authority = Authority::create(&args.cluster, now)?;
        let request = SigningRequest::create(&id)?;
        let mut names = args.name.clone();
        names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
        let certificate =
            authority.sign(&request.request, &id, &names, MemberRole::Manager, now, MEMBER_LIFE)?;
        let pair = authority.pair().clone();
        let role = MemberRole::Manager;
        let authority_key = Some(pair.key);
        Ok(Joined { authority: pair.cert, certificate, key: request.key, role, authority_key })
    };
    let joined = joined().map_err(|error| CliError::Join(Box::new(error.into())))?;
    identity.save(&joined).map_err(|error| CliError::Join(Box::new(error.into())))?;
    say!("Cluster {} begins with manager {id}", args.cluster);
    print_settings(&identity);
    Ok(0)
}

/// Creates a key and prints a signing request, which rmachine signs without seeing the key. The signer chooses the
/// certificate's subject.
pub(crate) fn create_key(file: &std::path::Path) -> Result<u8, CliError> {
    let SigningRequest { request, key } =
        SigningRequest::create("machine").map_err(|error| CliError::Join(Box::new(error.into())))?;
    fleet_join::write_durably(file, key.as_bytes(), 0o600).map_err(|source| {
        CliError::Join(Box::new(fleet_join::IdentityError::Write { path: file.to_owned(), source }.into()))
    })?;
    say!("{}", request.trim_end());
    Ok(0)
}

/// Prints a join token, rotating it first if requested.
pub(crate) async fn token(client: &Client, args: &TokenArgs) -> Result<u8, CliError> {
    let role: MemberRole = args.role.parse().map_err(CliError::Usage)?;
    if args.expires.is_some() && !args.rotate {
        return Err(CliError::Usage("--expires is for a new token: add --rotate".into()));
    }
    let seconds = args.expires.as_deref().map(seconds).transpose()?;
    let tokens =
        if args.rotate { client.rotate_token(role, seconds).await? } else { client.tokens().await? };
    say!("{}", if role == MemberRole::Worker { tokens.worker } else { tokens.manager });
    Ok(0)
}

/// Parses a duration such as `90`, `90s`, `15m`, `24h` or `7d` into seconds. `never` is the longest, 136 years.
fn seconds(text: &str) -> Result<u32, CliError> {
    if text == "never" {
        return Ok(u32::MAX);
    }
    let refused =
        || CliError::Usage(format!("--expires {text} is not a valid duration: use for example 24h"));
    let (number, factor) = match text.char_indices().next_back() {
        Some((at, 's')) => (&text[..at], 1),
        Some((at, 'm')) => (&text[..at], 60),
        Some((at, 'h')) => (&text[..at], 3600),
        Some((at, 'd')) => (&text[..at], 24 * 3600),
        _ => (text, 1),
    };
    number.parse::<u32>().ok().and_then(|number| number.checked_mul(factor)).ok_or_else(refused)
}

pub(crate) async fn join(args: &JoinArgs) -> Result<u8, CliError> {
    let identity = Identity::at(&args.dir);
    refuse_second(&identity)?;
    let token: JoinToken =
        args.token.parse().map_err(|error| CliError::Usage(format!("--token: {error}")))?;
    let id = machine_id(args.id.as_deref())?;
    let began = Instant::now();
    let limit = Duration::from_secs(args.timeout);
    let joined = loop {
        let left = limit.saturating_sub(began.elapsed());
        let members = &args.members;
        let names = &args.name;
        let order = JoinOrder { members, token: &token, machine_id: &id, names, limit: left };
        match fleet_join::join(&order).await {
            Ok(joined) => break joined,
            Err(error @ fleet_join::JoinError::Unreachable(_))
                if args.keep_asking && began.elapsed() + RETRY_DELAY < limit =>
            {
                eprintln!("{error}; asking again");
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(CliError::Join(Box::new(error))),
        }
    };
    identity.save(&joined).map_err(|error| CliError::Join(Box::new(error.into())))?;
    say!("Machine {id} joined as {}", joined.role);
    print_settings(&identity);
    Ok(0)
}

pub(crate) async fn discover(args: &DiscoverArgs) -> Result<u8, CliError> {
    let outcome = fleet_discover::run(&args.file, |progress| eprintln!("discovery: {progress}")).await;
    outcome.map(|()| 0).map_err(|error| CliError::Usage(format!("{error:#}")))
}

fn refuse_second(identity: &Identity) -> Result<(), CliError> {
    if identity.exists() {
        let path = identity.path("identity.pem");
        return Err(CliError::Usage(format!(
            "this machine is a member already: {} is there; `fleetctl leave` first",
            path.display()
        )));
    }
    Ok(())
}

fn print_settings(identity: &Identity) {
    let path = |name: &str| identity.path(name).display().to_string();
    eprintln!(
        "hint: fleetd continues by itself when its settings name these files; else set tls_ca_file={}, \
         tls_cert_file={}, tls_key_file={} and authority_key_file={}, and restart it",
        path("ca.pem"),
        path("cert.pem"),
        path("key.pem"),
        path("ca-key.pem")
    );
}

fn machine_id(given: Option<&str>) -> Result<String, CliError> {
    if let Some(id) = given {
        return Ok(id.to_owned());
    }
    let path = "/etc/machine-id";
    let text = std::fs::read_to_string(path)
        .map_err(|error| CliError::Read { path: path.into(), reason: error.to_string() })?;
    Ok(text.trim().to_owned())
}

/// Moves this machine's units away, removes the machine from the cluster, and deletes its certificate.
pub(crate) async fn leave(client: &Client, args: &LeaveArgs) -> Result<u8, CliError> {
    let identity = Identity::at(&args.dir);
    let id = match &args.id {
        Some(id) => id.clone(),
        None => id_of(&identity)?,
    };
    client.set_draining(&id, true).await?;
    let began = Instant::now();
    // This does not wait for global units, which are stopped when the machine is removed.
    while client.units().await?.iter().any(|unit| unit.machine_id == id) {
        if began.elapsed() > Duration::from_secs(args.timeout) {
            client.set_draining(&id, false).await?;
            return Err(CliError::Usage(format!(
                "units are still on machine {id} after {} s and cannot move: it stays a member; \
                 `fleetctl why UNIT` shows the reason, `fleetctl remove --force {id}` does not wait",
                args.timeout
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    while let Some(task) = client.tasks_on(&id).await?.first() {
        if began.elapsed() > Duration::from_secs(args.timeout) {
            client.set_draining(&id, false).await?;
            return Err(CliError::Usage(format!(
                "the task {task} is still on machine {id} after {} s: it stays a member; \
                 `--timeout` allows more time, `fleetctl remove --force {id}` does not wait",
                args.timeout
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    client.remove_machine(&id, true).await?;
    if identity.exists() {
        for name in ["identity.pem", "cert.pem", "key.pem", "ca-key.pem", "ca.pem"] {
            let path = identity.path(name);
            if let Err(error) = fleet_join::erase(&path) {
                eprintln!("warning: could not erase {}: {error}", path.display());
            }
        }
    }
    say!("Machine {id} left");
    Ok(0)
}

fn id_of(identity: &Identity) -> Result<String, CliError> {
    let (chain, _) = identity.load().map_err(|error| CliError::Join(Box::new(error.into())))?;
    match CertificateRole::of(&chain[0]) {
        Some(CertificateRole::Machine { id, .. }) => Ok(id),
        _ => Err(CliError::Usage("the certificate is not a machine's: name the machine with --id".into())),
    }
}

pub(crate) async fn remove(client: &Client, args: &RemoveArgs) -> Result<u8, CliError> {
    // A lost machine is not in the list of machines, so the user must give its full id.
    let machines = Machines::of(client).await?;
    let id = match machines.find(&args.machine) {
        Ok(machine) => &machine.id,
        Err(CliError::NoMachine(_)) => &args.machine,
        Err(failure) => return Err(failure),
    };
    client.remove_machine(id, args.force).await?;
    say!("Machine {} removed", machines.called(id));
    Ok(0)
}

pub(crate) async fn list(client: &Client, json: bool) -> Result<u8, CliError> {
    let page = client.members().await?;
    if json {
        let text = serde_json::to_string(&page.members).map_err(fleet_client::Error::from)?;
        say!("{text}");
        return Ok(0);
    }
    let rows: Vec<Vec<String>> = page
        .members
        .iter()
        .map(|member| {
            let until = OffsetDateTime::from_unix_timestamp(member.valid_until).ok();
            let until = until.and_then(|at| at.format(&Rfc3339).ok()).unwrap_or_else(|| "-".into());
            vec![member.machine_id.clone(), member.role.to_string(), until, member.names.join(",")]
        })
        .collect();
    table::print(&["machine", "role", "certificate until", "names"], &rows, true);
    Ok(0)
}
