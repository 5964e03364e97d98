//! `rmachine cluster user`: grants and revokes cluster access for people and CI jobs.

use std::process::ExitCode;
use std::time::Duration;

use access_core::stacks::{Ports, Scope, Shared};
use access_core::wire::Settings;
use clap::{Args, Subcommand};
use machine_cluster::users::{self, NewUser, Role, State, admitted};
use machine_cluster::{cluster, ports};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_core::firewall::{self, Source};
use machine_core::ports::{FLEET_PORT, KV_PORT};
use machine_types::MachineName;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::commands::format::Format;
use crate::table::align;

/// Arguments of `cluster user`.
#[derive(Debug, Args)]
pub(super) struct User {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add a user, and print their token for `cluster login`
    ///
    /// A user who has not logged in yet, or whose credential has ended, gets a new
    /// token, and keeps the settings that the flags do not name.
    Add(Add),
    /// List users
    Ls {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        #[command(flatten)]
        format: Format,
    },
    /// Revoke a user's access, and delete their firewall rules
    Rm {
        /// Name of the cluster
        #[arg(long, value_name = "NAME")]
        cluster: MachineName,
        /// Name of the user
        user: String,
        /// Keep the user's firewall rules; `apply` passes this when it changes a user
        #[arg(long, hide = true)]
        keep_rules: bool,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// Name of the cluster
    #[arg(long, value_name = "NAME")]
    cluster: MachineName,
    /// Name of the user
    user: String,
    /// Role of the user: read, deploy or admin [default: read]
    #[arg(long)]
    role: Option<Role>,
    /// Limit the deploy role to this stack; may be repeated [default: all stacks]
    #[arg(long = "stack", value_name = "NAME")]
    stacks: Vec<String>,
    /// Let the stacks publish this port or range; may be repeated
    #[arg(long = "port", value_name = "PORT")]
    ports: Vec<Ports>,
    /// Let the stacks use a network, secret, config or volume that they do not
    /// own, such as network:proxy; may be repeated
    #[arg(long = "use", value_name = "KIND:NAME")]
    uses: Vec<Shared>,
    /// Admit these addresses or networks in the cloud's firewall, until the user
    /// is removed
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    from: Vec<Source>,
    /// Make the login token reusable, so that it can be stored in a CI variable
    #[arg(long)]
    ci: bool,
    /// Expire the credential after it has been unused for this long [default: 90d]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    expires: Option<Duration>,
    /// Kubernetes namespace that the deploy role can edit [default: the user's name]
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Do not print the token; `apply` passes this in a CI job
    #[arg(long, hide = true)]
    withhold_token: bool,
}

/// Parses a duration in Go's syntax, or in whole days.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u16>().ok());
    let days = days.map(|days| Duration::from_secs(u64::from(days) * 86_400));
    days.or_else(|| go_duration::parse(text).ok()).ok_or("use a duration such as 30d, 8h or 15m")
}

pub(super) fn run(context: &Context, User { action }: &User) -> Result<ExitCode, Failure> {
    match action {
        Action::Add(args) => add(context, args)?,
        Action::Ls { cluster, format } => list(context, cluster, format.is_json())?,
        Action::Rm { cluster, user, keep_rules } => remove(context, cluster, user, *keep_rules)?,
    }
    Ok(ExitCode::SUCCESS)
}

impl Add {
    fn settings(&self) -> Settings {
        let mut settings = Settings::default();
        settings.role = self.role;
        settings.namespace.clone_from(&self.namespace);
        settings.life_seconds = self.expires.map(|life| life.as_secs().try_into().unwrap_or(i64::MAX));
        settings.reusable = self.ci.then_some(true);
        settings.scope.stacks.extend(self.stacks.iter().cloned());
        settings.scope.ports.extend(&self.ports);
        settings.scope.uses.extend(self.uses.iter().cloned());
        settings
    }
}

fn add(context: &Context, args: &Add) -> Result<(), Failure> {
    let name = &args.user;
    access_core::wire::check_name(name).map_err(|reason| Failure::new(reason).code(Failure::MISUSED))?;
    users::require_reachable(context, &args.cluster)?;
    let listed = users::list(context, &args.cluster)?;
    // After a restore, a name may also have a record from a former CA.
    let previous = listed.iter().filter(|it| it.name == *name).min_by_key(|it| it.state == State::FormerCa);
    let user = args.settings().complete(name, previous);
    if !args.from.is_empty() {
        // Find out that there is no firewall, or no token for the provider, before the user exists.
        ports::list(context, &args.cluster)?;
    }
    let token = users::add(context, &args.cluster, &user)?;
    if !args.from.is_empty() {
        admitted::admit(context, &args.cluster, name, &args.from)
            .map_err(|failure| failure.within("the firewall does not admit the user; repeat this command"))?;
    }
    if !args.withhold_token {
        say!("{token}");
    }
    if previous.is_some() {
        eprintln!(
            "note: user `{name}` existed, and now has {}; to start afresh, remove it first",
            flags_of(&user)
        );
    }
    if user.role == Role::Deploy && user.scope.is_none() {
        eprintln!(
            "warning: user `{name}` may change every stack, and read the secrets and volumes of all; `--stack NAME` limits it"
        );
    }
    if args.withhold_token {
        eprintln!(
            "hint: a job's log does not get the token of `{name}`; print one on a workstation with `rmachine cluster user add --cluster {} {name}`",
            args.cluster
        );
    } else if user.reusable {
        eprintln!(
            "hint: keep this token in the secret variable RMACHINE_TOKEN; each job runs `rmachine cluster login`"
        );
    } else {
        eprintln!("hint: `rmachine cluster login TOKEN` works once, within 24 hours");
    }
    if let Some(scope) = user.scope.as_ref().filter(|scope| !scope.ports.is_empty()) {
        warn_of_closed(context, &args.cluster, scope);
    }
    if args.from.is_empty() && has_firewall(context, &args.cluster) {
        eprintln!(
            "hint: the provider's firewall must admit the user to the ports {FLEET_PORT} and {KV_PORT}: `--from NETWORK` does that"
        );
    }
    Ok(())
}

/// Warns of granted ports that the firewall closes. The user can neither see nor change that.
fn warn_of_closed(context: &Context, cluster: &MachineName, scope: &Scope) {
    let Ok(firewalls) = ports::list(context, cluster) else { return };
    for granted in scope.ports.iter().filter_map(|it| it.to_string().parse::<firewall::Ports>().ok()) {
        if firewalls.values().any(|rules| !firewall::is_open(rules, granted)) {
            eprintln!(
                "warning: the firewall closes {granted}: `rmachine cluster port add --cluster {cluster} {granted}` opens it"
            );
        }
    }
}

fn has_firewall(context: &Context, cluster: &MachineName) -> bool {
    let machines = cluster::all_machines(context, cluster).unwrap_or_default();
    machines.into_iter().filter_map(|it| provider::view(it).ok()).any(|it| it.driver.manages_firewall())
}

/// Returns the flags of `user add` that give a user these rights.
fn flags_of(user: &NewUser) -> String {
    let mut words = vec![format!("--role {}", user.role)];
    words.extend(user.scope.as_ref().map(Scope::to_string));
    words.extend(user.namespace.iter().map(|namespace| format!("--namespace {namespace}")));
    words.extend(user.reusable.then(|| "--ci".to_owned()));
    format!("`{}`", words.join(" "))
}

/// Returns the stacks, the ports and the shared objects of a user, as cells of the table.
fn scope_cells(role: Role, scope: Option<&Scope>) -> [String; 3] {
    fn cell(values: impl IntoIterator<Item = impl ToString>) -> String {
        Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(",")
    }
    match scope {
        Some(scope) => [cell(&scope.stacks), cell(&scope.ports), cell(&scope.uses)],
        None if role == Role::Read => Default::default(),
        None => ["*"; 3].map(str::to_owned),
    }
}

fn list(context: &Context, cluster: &MachineName, as_json: bool) -> Result<(), Failure> {
    let rows = users::list(context, cluster)?.into_iter().map(|user| {
        let kind = if user.reusable { "ci" } else { "workstation" };
        let namespace = user.namespace.unwrap_or_default();
        let [stacks, ports, uses] = scope_cells(user.role, user.scope.as_ref());
        [
            user.name,
            user.role.to_string(),
            kind.to_owned(),
            user.state.to_string(),
            date(user.valid_until),
            namespace,
            stacks,
            ports,
            uses,
        ]
    });
    print_table(
        ["Name", "Role", "Kind", "State", "Expires", "Namespace", "Stacks", "Ports", "Uses"],
        rows,
        as_json,
    );
    Ok(())
}

fn remove(context: &Context, cluster: &MachineName, name: &str, keep_rules: bool) -> Result<(), Failure> {
    let listed = users::list(context, cluster)?.into_iter().find(|user| user.name == name);
    let deletes_rules = !keep_rules && has_firewall(context, cluster);
    if deletes_rules && listed.is_none() && admitted::has_rules(context, cluster, name) {
        return admitted::withdraw(context, cluster, name);
    }
    users::remove(context, cluster, name)?;
    eprintln!("user `{name}` is removed");
    if deletes_rules && let Err(failure) = admitted::withdraw(context, cluster, name) {
        eprintln!("warning: the firewall may still have rules for `{name}`: {}", failure.message);
        eprintln!("hint: an administrator with the provider's token deletes them by repeating this command");
    }
    if listed.is_some_and(|user| user.role == Role::Admin && user.state != State::Invited) {
        eprintln!(
            "hint: an administrator keeps the keys of machines that it created, and could copy others; `rmachine cluster rotate --cluster {cluster}` replaces them"
        );
    }
    Ok(())
}

/// Formats a date from seconds since 1970.
pub(super) fn date(seconds: i64) -> String {
    OffsetDateTime::from_unix_timestamp(seconds)
        .ok()
        .and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_default()
}

/// Prints rows as a table or as JSON. As JSON, each row is an object with the columns as its keys.
pub(super) fn print_table<const N: usize>(
    columns: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    as_json: bool,
) {
    if as_json {
        let objects: Vec<Value> = rows.map(|row| columns.into_iter().zip(row).collect()).collect();
        say!("{:#}", json!(objects));
    } else {
        let mut lines = vec![columns.map(str::to_uppercase).to_vec()];
        lines
            .extend(rows.map(|row| row.map(|cell| if cell.is_empty() { "-".into() } else { cell }).to_vec()));
        put!("{}", align(&lines));
    }
}
