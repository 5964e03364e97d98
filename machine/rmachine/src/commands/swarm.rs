//! `rmachine swarm`: runs the `swarm` program with this store's token service and machines.

use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::discovery;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;

use super::tools;

const SERVICE_VARIABLE: &str = "SWARM_TOKEN_SERVICE";

/// Arguments of `swarm`.
#[derive(Debug, Args)]
pub(crate) struct Swarm {
    /// Command (create, join, list or manage) and its flags; see --help
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    words: Vec<String>,
}

pub(crate) fn run(context: &Context, args: &Swarm) -> Result<ExitCode, Failure> {
    let mut command = tools::find(context, "swarm")?;
    if let (Some(service), None) = (discovery::own_service(context), std::env::var_os(SERVICE_VARIABLE)) {
        command.env(SERVICE_VARIABLE, service);
    }
    let words =
        args.words.iter().map(|word| machines_of_token(context, word).unwrap_or_else(|| word.clone()));
    Err(Failure::because("could not start swarm", &command.args(words).exec()))
}

/// Returns a `nodes://` list of the machines that were created with this discovery URL. Returns `None` if a token
/// service serves the URL, or if there are no such machines.
fn machines_of_token(context: &Context, url: &str) -> Option<String> {
    if url.is_empty() || discovery::is_served(context, url) {
        return None;
    }
    let machines =
        context.store.names().ok()?.into_iter().filter_map(|name| Machine::load(context, &name).ok());
    let members = machines.filter(|machine| machine.record.host_options.swarm_options.discovery == url);
    let engines: Vec<_> =
        members.filter_map(|machine| Some(machine.driver.engine_url()?.replace("tcp://", ""))).collect();
    (!engines.is_empty()).then(|| format!("nodes://{}", engines.join(",")))
}
