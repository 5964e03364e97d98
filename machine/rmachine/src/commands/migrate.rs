//! `rmachine migrate`: copies images and volumes from another Docker engine. It replaces nothing on the machine, so a
//! second run copies only what the first run did not.
//!
//! The stock Docker client does the work, so any engine that it can reach can be the source.

mod acls;
mod engine;
mod journal;
mod volumes;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::{Failure, one_line};
use machine_control::machine::{Machine, name_or_default};
use machine_control::progress::Printer;
use machine_core::driver::Cancel;

use self::engine::Engine;
use self::journal::Journal;
use crate::commands::config::reach;

/// Flags of `migrate`.
#[derive(Debug, Args)]
pub(crate) struct Migrate {
    /// Name of the machine [default: default]
    name: Option<String>,
    /// Engine to copy from: a context name from `docker context ls`, or a URL
    #[arg(long, value_name = "CONTEXT|URL", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    from: String,
    /// Copy this image instead of everything; may be repeated
    #[arg(long = "image", value_name = "NAME[:TAG]")]
    images: Vec<String>,
    /// Copy this volume instead of everything; may be repeated
    #[arg(long = "volume", value_name = "NAME")]
    volumes: Vec<String>,
    /// Seconds to wait when an engine makes no progress
    #[arg(long, default_value_t = 600, value_name = "SECONDS")]
    timeout: u64,
}

struct Migration<'a> {
    source: Engine,
    target: Engine,
    journal: Journal,
    /// The name of the temporary container on each engine. All runs for one machine use the same name, so a run can
    /// remove the containers that an earlier run left behind.
    container_name: String,
    machine: &'a Machine,
    /// The program that copies ACLs, which is fetched for the first volume.
    acl_program: OnceCell<Result<acls::Program, Failure>>,
    printer: Printer,
    cancel: &'a Cancel,
}

enum Item {
    /// The tags of one image.
    Image(Vec<String>),
    Volume(String),
}

pub(crate) fn run(context: &Context, args: &Migrate) -> Result<ExitCode, Failure> {
    let name = name_or_default(context, args.name.as_ref())?;
    let timeout = Duration::from_secs(args.timeout);
    let machine = Machine::load(context, &name)?;
    let migration = Migration {
        source: Engine::named(&args.from, timeout),
        target: Engine::of_machine(reach(context, &name)?, timeout),
        journal: Journal::open(&machine.place.dir)?,
        container_name: format!("rmachine-migrate-{}", machine.place.id),
        machine: &machine,
        acl_program: OnceCell::new(),
        printer: Printer::new(&name),
        cancel: context.cancel(),
    };
    let items = migration.plan(args)?;
    let mut failures = Vec::new();
    for (index, item) in items.iter().enumerate() {
        let what = match item {
            Item::Image(tags) => format!("image {}", tags.join(", ")),
            Item::Volume(volume) => format!("volume {volume}"),
        };
        let label = format!("[{}/{}] {what}", index + 1, items.len());
        let copied = match item {
            Item::Image(tags) => {
                let save: Vec<&str> =
                    ["save", "--"].into_iter().chain(tags.iter().map(String::as_str)).collect();
                migration.transfer(&label, &save, &["load", "--quiet"])
            }
            Item::Volume(volume) => volumes::copy(&migration, &label, volume),
        };
        migration.cancel.check()?;
        if let Err(failure) = copied {
            migration.printer.step(&format!("{label}: failed"));
            failures.push(format!("{what}: {}", one_line(&failure)));
        }
    }
    if !failures.is_empty() {
        let mut failure = Failure::new(format!("{} of {} could not be copied", failures.len(), items.len()));
        failure.evidence = failures;
        return Err(failure.hint("the same command copies what is still missing"));
    }
    migration.printer.step(if items.is_empty() { "there is nothing to copy" } else { "done" });
    Ok(ExitCode::SUCCESS)
}

impl Migration<'_> {
    /// Returns the items to copy, and reports the items that are skipped.
    fn plan(&self, args: &Migrate) -> Result<Vec<Item>, Failure> {
        let unusable = |failure: Failure| {
            failure.within(&format!("`{}`", args.from)).hint("`docker context ls` lists the engines")
        };
        let mut tags = self.source.tags().map_err(unusable)?;
        let id = ["info", "--format", "{{.ID}}"];
        if self.source.lines(&id)? == self.target.lines(&id)? {
            return Err(unusable(Failure::new("that is the machine's own engine")));
        }
        volumes::remove_leftovers(self)?;
        let mut volumes = self.source.lines(&["volume", "ls", "--quiet"])?;
        if args.images.is_empty() && args.volumes.is_empty() {
            let anonymous = volumes.extract_if(.., |name| volumes::is_anonymous(name)).count();
            if anonymous > 0 {
                self.printer
                    .step(&format!("anonymous volumes are left out ({anonymous}); `--volume` copies one"));
            }
        } else {
            let images = args.images.iter().filter(|name| !tags.keys().any(|tag| is_named(tag, name)));
            if let Some(name) = images.chain(args.volumes.iter().filter(|it| !volumes.contains(it))).next() {
                return Err(Failure::new(format!("`{}` has no `{name}`", args.from))
                    .hint("use the names that `docker images` and `docker volume ls` show there"));
            }
            tags.retain(|tag, _| args.images.iter().any(|name| is_named(tag, name)));
            volumes.retain(|name| args.volumes.contains(name));
        }

        let present = self.target.tags()?;
        let mut by_id: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (tag, id) in tags {
            match present.get(&tag) {
                Some(own) if *own == id => self.printer.step(&format!("already has the image {tag}")),
                Some(_) => self.printer.step(&format!("keeps its own image {tag}, which has another id")),
                None => by_id.entry(id).or_default().push(tag),
            }
        }
        let complete = volumes::complete(self)?;
        for name in volumes.extract_if(.., |name| complete.contains(name)) {
            self.printer
                .step(&format!("keeps its volume {name}; to copy it anyway, remove it from the machine"));
        }
        let images = BTreeSet::from_iter(by_id.into_values()).into_iter().map(Item::Image);
        Ok(images.chain(volumes.into_iter().map(Item::Volume)).collect())
    }

    /// Pipes a command on the source engine into a command on the target engine.
    fn transfer(&self, label: &str, read: &[&str], write: &[&str]) -> Result<(), Failure> {
        let report = |bytes: u64, state: &str| {
            self.printer.step(&format!("{label}: {:.1} MB {state}", bytes as f64 / 1e6));
        };
        let bytes =
            self.source.pipe(read, &self.target, write, self.cancel, &|bytes| report(bytes, "so far"))?;
        report(bytes, "copied");
        Ok(())
    }
}

/// Returns whether `name` selects the image `tag`. As in `docker save`, a bare repository name selects all tags of that
/// repository.
fn is_named(tag: &str, name: &str) -> bool {
    tag == name || tag.rsplit_once(':').is_some_and(|(repository, _)| repository == name)
}
