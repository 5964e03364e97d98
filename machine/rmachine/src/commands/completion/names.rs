//! Lists the names for shell completion: machines whose state suits the command, clusters, images, and the arguments of
//! the clients that rmachine calls.

use std::time::Duration;

use command_guide::complete::{Candidate, Position};
use machine_cluster::cluster;
use machine_control::context::Context;
use machine_store::Image;
use machine_types::{MachineName, State};

use crate::commands::ls::{self, Detail};
use crate::commands::tools;

/// How long to wait for a machine's state. A machine that takes longer is offered regardless of its state.
const STATE_LIMIT: Duration = Duration::from_millis(50);

/// Returns the names that fit this position, or `None` if the position takes none of our names.
pub(super) fn at(position: &Position<'_>) -> Option<Vec<Candidate>> {
    let context = context(position)?;
    match (position.commands, position.argument) {
        ([program @ ("fleetctl" | "kvctl" | "etcdctl")], "words") => {
            let cluster = flag(position, "cluster").and_then(|name| name.parse().ok());
            tools::complete(&context, program, cluster.as_ref(), position);
            None
        }
        // These arguments are new names, so there is nothing to suggest.
        (["create", ..] | ["cluster", "create"] | ["pxe", ..] | ["import"], "name" | "names") => None,
        (["ssh"], "command") => None,
        (["cluster", ..], "name") | (_, "cluster") => Some(clusters(&context)),
        (_, "image" | "images") => Some(images(&context)),
        (["scp"], "from" | "to") => {
            let machines = machines(&context, position, |state| state != State::Stopped);
            Some(machines.into_iter().map(|(name, about)| (format!("{name}:"), about)).collect())
        }
        (commands, "name" | "names" | "machine" | "machines") => {
            let fits = |state| match commands {
                ["start"] => state != State::Running,
                ["resume"] => state == State::Paused,
                ["stop" | "kill" | "ssh" | "env" | "config" | "ip" | "url" | "pause"] => {
                    state != State::Stopped
                }
                _ => true,
            };
            Some(machines(&context, position, fits))
        }
        _ => None,
    }
}

/// Returns the store that the command line is about.
fn context(position: &Position<'_>) -> Option<Context> {
    let storage_path = flag(position, "storage_path").map(Into::into);
    Context::new(storage_path).ok()
}

fn flag<'a>(position: &Position<'a>, id: &str) -> Option<&'a str> {
    position.flags.iter().find(|(flag, _)| flag == id).map(|(_, value)| value.as_str())
}

/// Returns the machines that are not on the command line yet, with driver and state.
fn machines(context: &Context, position: &Position<'_>, fits: impl Fn(State) -> bool) -> Vec<Candidate> {
    let mut names: Vec<MachineName> = context.store.names().unwrap_or_default();
    names.retain(|name| {
        name.as_str().starts_with(position.current)
            && !position.given.iter().any(|word| word == name.as_str())
    });
    let items = ls::list(context, &names, STATE_LIMIT, Detail::State).into_iter();
    let items = items.filter(|item| matches!(item.state, State::Timeout | State::Error) || fits(item.state));
    items.map(|item| (item.name.to_string(), format!("{}, {}", item.state, item.driver))).collect()
}

fn clusters(context: &Context) -> Vec<Candidate> {
    let all = cluster::readable(context, |_| {});
    all.into_iter().map(|it| (it.name.to_string(), format!("{} members", it.members.len()))).collect()
}

fn images(context: &Context) -> Vec<Candidate> {
    let images = Image::list(&context.store).unwrap_or_default();
    images.into_iter().map(|image| (image.id.clone(), image.manifest.version)).collect()
}
