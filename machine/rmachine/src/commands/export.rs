//! `rmachine export`: writes a machine to a single file that another workstation can import.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hostos_api::manifest::MANIFEST_FILE;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::{Machine, known, locked, refuse_unfinished};
use machine_control::progress::Printer;
use machine_control::{identity, ignition};
use machine_core::files;
use machine_store::{Archive, ArchiveError, Draft, Image};
use machine_types::{EngineOptions, MachineName, State};
use serde::{Deserialize, Serialize};

use crate::commands::snapshot::{copy_disk, now, refuse_member};

/// The newest export format that this version reads. Format 1, which release 0.2.0 reads, has the same layout but
/// supports only amd64.
pub(crate) const FORMAT: u32 = 2;
/// The name of the first file in an export, which describes the machine.
pub(crate) const DESCRIPTION: &str = "machine.json";
/// The directory of the image's files in an export.
pub(crate) const IMAGE: &str = "image/";

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Name of the machine
    name: String,
    /// File to write, or - for the standard output
    file: PathBuf,
    /// Replace the file if it exists
    #[arg(long, alias = "force", short_alias = 'f')]
    overwrite: bool,
}

/// The description of the machine in an export. It contains no keys, and nothing specific to this workstation.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Description {
    /// The oldest layout that can describe the machine; see [`FORMAT`].
    pub(crate) format: u32,
    /// Name of the machine.
    pub(crate) name: MachineName,
    /// The time of the export, in RFC 3339 format.
    pub(crate) exported: String,
    /// The driver's part of the record.
    pub(crate) driver: serde_json::Value,
    /// The engine's options.
    pub(crate) engine_options: EngineOptions,
    /// Id of the image, which is in the file too.
    pub(crate) image: String,
    /// The size in bytes of each file that follows this description in the export, by file name.
    pub(crate) files: BTreeMap<String, u64>,
    /// The size of the disk in bytes, not counting holes.
    pub(crate) disk_use: u64,
}

const STATE_LIMIT: Duration = Duration::from_secs(10);

pub(crate) fn run(context: &Context, args: &Export) -> Result<ExitCode, Failure> {
    let name = known(&args.name)?;
    let (mut machine, _lock) = locked(context, &name)?;
    machine.driver.copied(&name, machine.record.id)?;
    refuse_unfinished(&machine)?;
    refuse_member(&machine, "a second one like it")?;
    identity::require(context, &machine)?;
    let mut target = Target::open(&args.file, args.overwrite)?;
    let printer = Printer::new(&name);
    // Export a copy of the disk, because a running machine would change the original while it is being read.
    let mut copy = None;
    if machine.state(STATE_LIMIT)? != State::Stopped {
        let draft = Draft::begin(&machine.place.dir.join("export"))?;
        printer.step("copying its disk");
        copy_disk(context, &mut machine, &printer, &draft.path().join(files::DISK))?;
        copy = Some(draft);
    }
    let dir = copy.as_ref().map_or(machine.place.dir.as_path(), Draft::path);
    printer.step("writing the file");
    let written = write(context, &machine, &dir.join(files::DISK), &mut target.out);
    // If the user interrupted the export, report the interruption rather than the write error that it caused.
    context.cancel().check()?;
    written?;
    target.finish()?;
    printer.step("is exported");
    if args.file != Path::new("-") {
        eprintln!("hint: on another workstation: `rmachine import {}`", args.file.display());
    }
    Ok(ExitCode::SUCCESS)
}

fn write(context: &Context, machine: &Machine, disk: &Path, out: &mut dyn Write) -> Result<(), Failure> {
    let what = format!("machine `{}` is not exported", machine.record.name);
    let failed = |error: ArchiveError| Failure::from(error).within(&what);
    let image = Image::find(&context.store, &machine.driver.image().unwrap_or_default())?;
    let extra = ignition::stored(machine)?.map(|extra| extra.to_json());
    // The disk comes last, so that any problem with the other files is found before the disk is read.
    let mut paths: Vec<(String, PathBuf)> =
        vec![(format!("{IMAGE}{MANIFEST_FILE}"), image.dir.join(MANIFEST_FILE))];
    paths.extend(image.manifest.files.keys().map(|name| (format!("{IMAGE}{name}"), image.dir.join(name))));
    paths.push((files::DISK.to_owned(), disk.to_owned()));
    let mut sizes = BTreeMap::new();
    for (name, path) in &paths {
        let metadata = fs::metadata(path)
            .map_err(|error| Failure::because(format!("could not read {}", path.display()), &error))?;
        sizes.insert(name.clone(), metadata.len());
    }
    if let Some(extra) = &extra {
        sizes.insert(ignition::EXTRA.to_owned(), extra.len() as u64);
    }
    let description = Description {
        format: if machine.driver.arch().is_amd64() { 1 } else { FORMAT },
        name: machine.record.name.clone(),
        exported: now(),
        driver: machine.record.driver.clone(),
        engine_options: machine.record.host_options.engine_options.clone(),
        image: image.id,
        files: sizes,
        disk_use: fs::metadata(disk).map_or(0, |metadata| metadata.blocks() * 512),
    };
    let text = serde_json::to_vec_pretty(&description).expect("a description is plain JSON");
    let mut archive = Archive::new(out).map_err(failed)?;
    archive.add(DESCRIPTION, &text).map_err(failed)?;
    if let Some(extra) = &extra {
        archive.add(ignition::EXTRA, extra.as_bytes()).map_err(failed)?;
    }
    for (name, path) in &paths {
        archive.add_file(name, path, &|| context.cancel().is_cancelled()).map_err(failed)?;
    }
    archive.finish().map(drop).map_err(failed)
}

/// The destination of an export: standard output, or a file that gets its final name once it is complete.
struct Target {
    out: Box<dyn Write>,
    rename: Option<(PathBuf, PathBuf)>,
}

impl Target {
    fn open(path: &Path, force: bool) -> Result<Self, Failure> {
        if path == Path::new("-") {
            if io::stdout().is_terminal() {
                return Err(Failure::new("a terminal cannot show a machine").hint(
                    "name a file, or send it on: `rmachine export NAME - | ssh HOST rmachine import -`",
                ));
            }
            return Ok(Self { out: Box::new(io::stdout()), rename: None });
        }
        if path.exists() && !force {
            return Err(Failure::new(format!("{} exists already", path.display()))
                .hint("choose another name, or replace it with `--overwrite`"));
        }
        let name =
            path.file_name().ok_or_else(|| Failure::new(format!("{} names no file", path.display())))?;
        let part = path.with_file_name(format!(".{}.{}.part", name.to_string_lossy(), std::process::id()));
        // Only the owner may read the file, because it holds the machine's data and secrets.
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&part);
        let file =
            file.map_err(|error| Failure::because(format!("could not write {}", path.display()), &error))?;
        Ok(Self { out: Box::new(file), rename: Some((part, path.to_owned())) })
    }

    fn finish(mut self) -> Result<(), Failure> {
        let Some((part, path)) = self.rename.take() else { return Ok(()) };
        let done = File::open(&part).and_then(|file| file.sync_all()).and_then(|()| fs::rename(&part, &path));
        done.map_err(|error| {
            let _ = fs::remove_file(&part);
            Failure::because(format!("could not write {}", path.display()), &error)
        })
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if let Some((part, _)) = &self.rename {
            // Best effort: half an export is of no use.
            let _ = fs::remove_file(part);
        }
    }
}
