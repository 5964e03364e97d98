//! `rmachine import`: imports a machine that another workstation exported. The machine keeps its data, and gets a new
//! identity, keys and certificates from this store.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, READY_LIMIT};
use machine_control::progress::Printer;
use machine_control::{drivers, identity, ignition};
use machine_core::files;
use machine_store::{Draft, Image, check_room, read_archive, write_sparse};
use machine_types::{CONFIG_VERSION, HostOptions, MachineName, Progress, Record};
use uuid::Uuid;

use crate::commands::clone::settle;
use crate::commands::create::prepare::auth_options;
use crate::commands::export::{DESCRIPTION, Description, FORMAT, IMAGE};
use crate::commands::power::start_all;
use crate::commands::rename::refuse_taken;
use crate::commands::snapshot::{now, shares};

/// Arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// File that `rmachine export` wrote, or - for the standard input
    file: PathBuf,
    /// Name for the machine [default: its original name]
    #[arg(long, short_alias = 'n')]
    name: Option<MachineName>,
    /// Start the imported machine
    #[arg(long)]
    start: bool,
}

/// The maximum size of a text file in an export. A description is short, but an Ignition config may embed files.
const MAX_TEXT: u64 = 64 << 20;

pub(crate) fn run(context: &Context, args: &Import) -> Result<ExitCode, Failure> {
    let shown = args.file.display().to_string();
    let input: Box<dyn Read> = if args.file == Path::new("-") {
        Box::new(io::stdin())
    } else {
        let file = File::open(&args.file)
            .map_err(|error| Failure::because(format!("could not read {shown}"), &error));
        Box::new(file?)
    };
    let mut arrival = PendingImport { context, wanted: args.name.clone(), begun: None };
    let read = read_archive(input, &|| context.cancel().is_cancelled(), |name, size, contents| {
        arrival.take(name, size, contents)
    });
    // If the user interrupted the import, report the interruption rather than the read error that it caused.
    context.cancel().check()?;
    read.map_err(|failure: Failure| failure.within(&shown))?;
    let Some(begun) = arrival.begun else {
        return Err(Failure::new(format!("{shown} has no machine in it")));
    };
    let name = begun.name.clone();
    begun.finish(context)?;
    if args.start {
        return start_all(context, &[name], READY_LIMIT);
    }
    eprintln!("hint: start it with `rmachine start {name}`");
    Ok(ExitCode::SUCCESS)
}

/// An import in progress. Once the archive's first file, the machine's description, has been read, the import gets a
/// directory. That directory is removed unless the import succeeds.
struct PendingImport<'a> {
    context: &'a Context,
    wanted: Option<MachineName>,
    begun: Option<StartedImport>,
}

struct StartedImport {
    name: MachineName,
    description: Description,
    draft: Draft,
    printer: Printer,
    _lock: machine_store::Lock,
}

impl PendingImport<'_> {
    fn take(&mut self, name: &str, size: u64, contents: &mut dyn Read) -> Result<(), Failure> {
        let Some(begun) = &self.begun else {
            if name != DESCRIPTION {
                return Err(Failure::new("it is not an exported machine"));
            }
            self.begun = Some(self.begin(&text(contents)?)?);
            return Ok(());
        };
        if begun.description.files.get(name) != Some(&size) {
            return Err(Failure::new(format!("it is damaged: `{name}` does not belong there")));
        }
        let part = name.strip_prefix(IMAGE).unwrap_or(name);
        let is_known = name.starts_with(IMAGE) || [files::DISK, ignition::EXTRA].contains(&name);
        if !is_known || part.is_empty() || part.starts_with('.') || part.contains('/') {
            return Err(Failure::new(format!("it is damaged: `{name}` does not belong there")));
        }
        let path = begun.draft.path().join(name);
        write_sparse(contents, &path, &|| self.context.cancel().is_cancelled())
            .map_err(|error| unpacking(&error))
    }

    /// Checks the export's description and starts the import. A machine that cannot be imported is refused here, before
    /// any large file is read.
    fn begin(&self, text: &[u8]) -> Result<StartedImport, Failure> {
        let damaged = |error| Failure::because(format!("{DESCRIPTION} does not describe a machine"), &error);
        let version: serde_json::Value = serde_json::from_slice(text).map_err(damaged)?;
        if version["Format"].as_u64().is_some_and(|format| format > u64::from(FORMAT)) {
            return Err(
                Failure::new("it was written by a newer rmachine").hint("use that version, or a newer one")
            );
        }
        let description: Description = serde_json::from_value(version).map_err(damaged)?;
        let context = self.context;
        let name = self.wanted.clone().unwrap_or_else(|| description.name.clone());
        let taken = |failure: Failure| failure.hint("give it another name with `--name`");
        refuse_taken(context, &name).map_err(taken)?;
        let lock = context.lock(&name)?;
        refuse_taken(context, &name).map_err(taken)?;
        context.store.make_dir(&context.store.root().join("machines"))?;
        context.store.sweep();
        let others = description.files.iter().filter(|(name, _)| *name != files::DISK).map(|(_, size)| size);
        // The image counts twice, because it is first unpacked and then copied into the store.
        let needed =
            others.fold(description.disk_use, |sum, size| sum.saturating_add(size.saturating_mul(2)));
        check_room(context.store.root(), needed)?;
        let draft = Draft::begin(&context.store.machine(&name))?;
        fs::create_dir(draft.path().join(IMAGE))
            .map_err(|error| Failure::because("it could not be unpacked", &error))?;
        let printer = Printer::new(&name);
        printer.step("unpacking");
        Ok(StartedImport { name, description, draft, printer, _lock: lock })
    }
}

impl StartedImport {
    /// Adds the completely unpacked and verified machine to this store.
    fn finish(self, context: &Context) -> Result<(), Failure> {
        let Self { name, description, draft, printer, _lock } = self;
        let disk = draft.path().join(files::DISK);
        let release = draft.path().join(IMAGE);
        let image = match Image::find(&context.store, &description.image) {
            Ok(image) if image.id == description.image => image,
            _ => Image::add(&context.store, &release)?,
        };
        fs::remove_dir_all(&release).map_err(|error| Failure::because("could not clean up", &error))?;
        let id = Uuid::new_v4();
        let (driver_name, hypervisor) = drivers::importer()?;
        let driver = hypervisor.import(&name, id, &image.id, description.driver.clone(), &disk)?;
        let extra = draft.path().join(ignition::EXTRA);
        let extra = extra.exists().then(|| ignition::read(&extra)).transpose()?;
        let ignition =
            extra.as_ref().map(|_| format!("machines/{name}/{}", ignition::EXTRA)).unwrap_or_default();
        let record = Record {
            config_version: CONFIG_VERSION,
            name: name.clone(),
            id,
            created: now(),
            progress: Progress::Done,
            driver_name: driver_name.into(),
            driver,
            host_options: HostOptions {
                engine_options: description.engine_options,
                auth_options: auth_options(context, &name, &[]),
                ignition,
                ..HostOptions::default()
            },
        };
        let machine = Machine::of(context, record.clone())?;
        let fits = image.manifest.check_arch(machine.driver.arch());
        fits.map_err(|error| Failure::because("the exported machine is damaged", &error))?;
        identity::require(context, &machine)?;
        let lost_shares = machine.kind.load(&machine.place, description.driver)?.directories();
        settle(context, record, draft, extra.as_ref())?;
        printer.step("is imported");
        shares::warn(&machine, lost_shares);
        Ok(())
    }
}

fn text(contents: &mut dyn Read) -> Result<Vec<u8>, Failure> {
    let mut text = Vec::new();
    contents.take(MAX_TEXT).read_to_end(&mut text).map_err(|error| unpacking(&error))?;
    Ok(text)
}

/// Explains an error while unpacking: either this workstation's disk is full, or the file is corrupt.
fn unpacking(error: &io::Error) -> Failure {
    if error.raw_os_error().is_some() {
        return Failure::because("it could not be unpacked", error);
    }
    Failure::because("it is damaged or cut off", error).hint("export or copy it again")
}
