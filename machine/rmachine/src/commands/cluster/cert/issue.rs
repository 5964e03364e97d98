//! `rmachine cluster cert issue`. A certificate is handed out only after a member has accepted it and the store has
//! recorded it. Every certificate that a user gets therefore works and can be revoked.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use fleet_join::{ApplicationPrefix, Authority, Issued, Pair};
use http::Method;
use kv_client::fetch::fetch;
use machine_cluster::applications::{Applications, Record, State};
use machine_cluster::kv::Kv;
use machine_cluster::quorum::Observation;
use machine_control::failure::{Failure, chain};
use machine_control::tasks::runtime;
use machine_types::MachineName;
use net_tls::{ServerCheck, Tls};
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::OffsetDateTime;

const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
const FILES: [&str; 4] = ["endpoints", "cert.pem", "ca.pem", "key.pem"];
/// The start of the one file that has all of [`FILES`]. Readers of PEM skip the text before the first block.
pub(super) const BUNDLE_START: &str = "Endpoints: ";

/// Flags of `cluster cert issue`.
#[derive(Debug, Args)]
pub(super) struct Issue {
    /// Name of the cluster
    #[arg(long, value_name = "NAME")]
    pub(super) cluster: MachineName,
    /// Name of the application
    #[arg(value_parser = application_name)]
    pub(super) name: String,
    /// Key prefix that the application can read and write, such as /service/db/
    #[arg(long)]
    pub(super) prefix: ApplicationPrefix,
    /// Days until the certificate expires
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    pub(super) days: u16,
    /// Directory to write cert.pem, key.pem, ca.pem and endpoints to
    #[arg(long, short, value_name = "DIR")]
    pub(super) output: Option<PathBuf>,
}

fn application_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=64).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or("use 1 to 64 letters, digits, `-`, `_` and `.`")
}

pub(super) fn issue(
    applications: &Applications<'_>,
    observation: &Observation,
    args: &Issue,
) -> Result<(), Failure> {
    let mut files = args.output.iter().flat_map(|dir| FILES.map(|file| dir.join(file)));
    if let Some(file) = files.find(|file| file.exists()) {
        return Err(
            Failure::new(format!("{} already exists", file.display())).hint("choose another directory")
        );
    }
    let texts = create(applications, observation, args)?;
    match &args.output {
        Some(dir) => {
            for (file, text) in FILES.iter().zip(texts) {
                machine_store::write_atomic(&dir.join(file), text.as_bytes(), 0o600)?;
            }
        }
        None => put!("{BUNDLE_START}{}", texts.concat()),
    }
    Ok(())
}

/// Issues and records a certificate, and returns the contents of [`FILES`].
pub(super) fn create(
    applications: &Applications<'_>,
    observation: &Observation,
    args: &Issue,
) -> Result<[String; 4], Failure> {
    let authority = machine_cluster::keys::authority_pair(applications.context, &args.cluster)?;
    let ca = authority.cert;
    let (pair, issued, tls) = sign(&ca, &authority.key, args)
        .map_err(|error| Failure::because("could not create the certificate", error.as_ref()))?;
    probe(applications, observation, &tls)?;
    let endpoints = applications.endpoints()?.join(",") + "\n";
    let record = Record::new(args.name.clone(), args.prefix.to_string(), issued, pair.cert);
    warn_of_shared_keys(&applications.list()?, &record);
    if let Some(dir) = &args.output {
        std::fs::create_dir_all(dir)
            .map_err(|error| Failure::because(format!("could not create {}", dir.display()), &error))?;
    }
    applications.add(&record)?;
    let expires = (OffsetDateTime::now_utc() + time::Duration::days(args.days.into())).date();
    eprintln!("certificate {} opens `{}` until {expires}", record.issued.serial, record.prefix);
    Ok([endpoints, record.certificate, ca, pair.key])
}

/// Issues a certificate. Returns the certificate with its key, its serial number, and TLS settings for a client that
/// presents it.
fn sign(ca: &str, ca_key: &str, args: &Issue) -> Result<(Pair, Issued, Tls), Box<dyn Error>> {
    let now = OffsetDateTime::now_utc();
    let life = time::Duration::days(args.days.into());
    let pair = Authority::load(ca, ca_key)?.issue_to_application(&args.name, &args.prefix, now, life)?;
    let certificate = CertificateDer::from_pem_slice(pair.cert.as_bytes())?;
    let issued = Issued::of(&certificate).ok_or("it has no serial number")?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
    let config = net_tls::client(ServerCheck::Roots(roots.into()))
        .with_client_auth_cert(vec![certificate], PrivateKeyDer::from_pem_slice(pair.key.as_bytes())?)?;
    Ok((pair, issued, Tls::from_rustls(config.into())))
}

/// Tries the certificate on each running member. Fails if none accepts it.
fn probe(applications: &Applications<'_>, observation: &Observation, tls: &Tls) -> Result<(), Failure> {
    let mut kv = Kv::of(applications.context, applications.cluster)?;
    let runtime = runtime()?;
    kv.retain(|machine| observation.statuses.contains_key(machine));
    let mut refusing = Vec::new();
    for (machine, endpoint) in kv.endpoints() {
        let url = format!("https://{endpoint}/version");
        if let Err(error) = runtime.block_on(fetch(Method::GET, &url, None, Some(tls), PROBE_TIMEOUT)) {
            eprintln!("warning: the kv of `{machine}` does not accept the certificate: {}", chain(&error));
            refusing.push(machine.as_str());
        }
    }
    let hint = format!("it needs a release after 0.3.0: `rmachine upgrade {}`", refusing.join(" "));
    if refusing.len() == kv.endpoints().count() {
        return Err(Failure::new("no member accepts the certificate of an application").hint(hint));
    }
    if !refusing.is_empty() {
        eprintln!("hint: {hint}");
    }
    Ok(())
}

fn warn_of_shared_keys(listed: &[(Record, State)], new: &Record) {
    let usable = listed.iter().filter(|(_, state)| matches!(state, State::Valid | State::Expiring));
    for (Record { name, prefix, .. }, _) in usable.filter(|(other, _)| other.name != new.name) {
        if prefix.starts_with(&new.prefix) || new.prefix.starts_with(prefix) {
            eprintln!("warning: `{}` shares keys with `{name}`, which has `{prefix}`", new.name);
        }
    }
}
