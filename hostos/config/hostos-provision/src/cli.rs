//! The applet `hostos`: `hostos ignition validate | translate | plan | rehearse | apply`, and `hostos metadata`.
//!
//! `validate`, `translate` and `plan` work on any workstation and touch nothing; `plan` does fetch any configs that are
//! to be merged.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand, ValueEnum};
use hostos_config::{Diagnostic, Rejected, plan, unsupported};
use hostos_translate::Parsed;

use crate::apply::apply;
use crate::load::{LoadError, Loaded, load_with};
use crate::metadata;
use crate::rehearsal::{Login, Rehearsal};
use crate::root::Root;

/// Manage the machine's operating system
#[derive(Parser)]
#[command(name = "hostos", version, disable_help_subcommand = true)]
struct Cli {
    #[command(subcommand)]
    area: Area,
}

#[derive(Subcommand)]
enum Area {
    /// Check, explain and apply Ignition, Butane and cloud-config files.
    Ignition {
        #[command(subcommand)]
        command: Command,
    },
    /// Use the cloud provider's metadata.
    Metadata {
        #[command(subcommand)]
        command: metadata::Command,
    },
}

#[derive(Subcommand)]
enum Command {
    /// Check a config and report its problems
    Validate(Input),
    /// Print a Butane or cloud-config file as Ignition JSON.
    Translate(Input),
    /// Show what a config would do to a machine
    Plan {
        /// Output format
        #[arg(long, value_enum, default_value_t = Format::Text)]
        format: Format,
        #[command(flatten)]
        input: Input,
    },
    /// Try a config on a copy of this release in memory, without changing anything
    ///
    /// Exits with 1 if a first boot would fail, and with 3 if the rehearsal cannot tell
    Rehearse(Rehearse),
    /// Apply a config to a root directory and to the disks that the config lists
    Apply {
        /// Root directory to apply the config to
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        #[command(flatten)]
        input: Input,
    },
}

#[derive(Args)]
struct Rehearse {
    /// Root directory of the release
    #[arg(long, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// Disk that the system will be installed on, which the config must not use
    #[arg(long, value_name = "DEVICE")]
    boot_disk: Option<PathBuf>,
    /// Check that this user could log in over the present ssh connection's address and port
    #[arg(long, value_name = "USER")]
    login: Option<String>,
    #[command(flatten)]
    input: Input,
}

#[derive(Args)]
struct Input {
    /// Directory of a Butane config's local files [default: the config's directory]
    #[arg(long, short = 'd', value_name = "DIR")]
    files_dir: Option<PathBuf>,
    /// Config file, or `-` for standard input
    file: PathBuf,
}

impl Input {
    /// Parses the config and prints its warnings. Returns the config and its name.
    fn parse(&self) -> Result<(Parsed, String), Failed> {
        let (bytes, name) = read(&self.file)?;
        let files = config_file::files_of(&self.file, self.files_dir.as_deref());
        let parsed = hostos_translate::parse(&bytes, &name, &*files).map_err(rejected)?;
        parsed.warnings.iter().chain(&parsed.ineffective()).for_each(print_diagnostic);
        for refused in unsupported(&parsed.config) {
            let refused = parsed.locate(refused);
            let message = format!("valid, but machines of this release refuse it: {}", refused.message);
            eprintln!("warning: {}", Diagnostic { message, ..refused });
        }
        Ok((parsed, name))
    }

    /// Parses the config like [`Input::parse`], and also loads the configs that it merges.
    fn load(&self) -> Result<(Loaded, String), Failed> {
        let (bytes, name) = read(&self.file)?;
        let files = config_file::files_of(&self.file, self.files_dir.as_deref());
        let loaded = load_with(&bytes, &name, &*files, &|fetcher| fetcher).map_err(not_loaded)?;
        loaded.warnings.iter().for_each(print_diagnostic);
        Ok((loaded, name))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// The definition of the command line, for generated documentation.
#[must_use]
pub fn command() -> clap::Command {
    Cli::command()
}

/// Runs the applet; `args[0]` is its name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    let result = match cli.area {
        Area::Ignition { command } => match command {
            Command::Validate(input) => input.parse().map(|(_, name)| println!("{name}: valid")),
            Command::Translate(input) => {
                input.parse().map(|(parsed, _)| print!("{}", parsed.config.to_json()))
            }
            Command::Plan { format, input } => show_plan(&input, format),
            Command::Rehearse(args) => return rehearse(&args).unwrap_or(ExitCode::FAILURE),
            Command::Apply { root, input } => apply_to(&root, &input),
        },
        Area::Metadata { command } => metadata::run(command).map_err(|error| fail("metadata", &error)),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failed) => ExitCode::FAILURE,
    }
}

/// A failure whose message has already been printed.
struct Failed;

fn show_plan(input: &Input, format: Format) -> Result<(), Failed> {
    let (loaded, name) = input.load()?;
    let refused: Vec<Diagnostic> = unsupported(&loaded.config)
        .into_iter()
        .map(|refused| Diagnostic { file: name.clone(), ..refused })
        .collect();
    if !refused.is_empty() {
        return Err(rejected(Rejected { diagnostics: refused }));
    }
    let steps = plan(&loaded.config);
    match format {
        Format::Text => steps.iter().for_each(|step| println!("{step}")),
        Format::Json => {
            let steps: Vec<_> = steps
                .iter()
                .map(|step| serde_json::json!({"verb": step.verb, "object": step.object, "detail": step.detail}))
                .collect();
            println!("{:#}", serde_json::Value::from(steps));
        }
    }
    Ok(())
}

fn rehearse(args: &Rehearse) -> Result<ExitCode, Failed> {
    let (bytes, name) = read(&args.input.file)?;
    let files = config_file::files_of(&args.input.file, args.input.files_dir.as_deref());
    let parsed = hostos_translate::parse(&bytes, &name, &*files).map_err(rejected)?;
    parsed.warnings.iter().for_each(print_diagnostic);
    let connection = std::env::var("SSH_CONNECTION").unwrap_or_default();
    let login = args.login.as_deref().map(|user| Login::over(user, &connection));
    if matches!(login, Some(None)) {
        eprintln!(
            "error: --login needs the variable SSH_CONNECTION, which an ssh session has and sudo removes"
        );
        return Ok(ExitCode::from(2));
    }
    let rehearsal =
        Rehearsal { root: &args.root, boot_disk: args.boot_disk.as_deref(), login: login.flatten() };
    match rehearsal.run(&bytes, &name, &*files) {
        Ok(()) => println!("{name}: a first boot could apply it"),
        Err(error) if error.is_inconclusive(&parsed.config) => {
            eprintln!("warning: the rehearsal is incomplete: {}", error_causes::with_causes(&error));
            return Ok(ExitCode::from(3));
        }
        Err(error) => return Err(fail(&name, &error)),
    }
    Ok(ExitCode::SUCCESS)
}

fn apply_to(root: &Path, input: &Input) -> Result<(), Failed> {
    let (loaded, name) = input.load()?;
    let opened =
        Root::open(root).map_err(|error| fail(&format!("cannot open {}", root.display()), &error))?;
    let report = apply(&loaded.config, &opened).map_err(|error| fail(&name, &error))?;
    println!("{name}: {} files, directories and links, {} units", report.nodes, report.units);
    Ok(())
}

fn read(file: &Path) -> Result<(Vec<u8>, String), Failed> {
    let name = if file == Path::new("-") { "standard input".into() } else { file.display().to_string() };
    let mut bytes = Vec::new();
    let result = if file == Path::new("-") {
        io::stdin().lock().read_to_end(&mut bytes).map(|_| ())
    } else {
        fs::read(file).map(|content| bytes = content)
    };
    result.map_err(|error| fail(&format!("cannot read {name}"), &error))?;
    Ok((bytes, name))
}

fn rejected(rejected: Rejected) -> Failed {
    rejected.diagnostics.iter().for_each(print_diagnostic);
    Failed
}

fn not_loaded(error: LoadError) -> Failed {
    match error {
        LoadError::Rejected(found) => rejected(found),
        other => fail("cannot load the config", &other),
    }
}

fn print_diagnostic(diagnostic: &Diagnostic) {
    let kind = if diagnostic.is_error() { "error" } else { "warning" };
    eprintln!("{kind}: {diagnostic}");
    if !diagnostic.hint.is_empty() {
        eprintln!(" hint: {}", diagnostic.hint);
    }
}

fn fail(what: &str, error: &dyn std::error::Error) -> Failed {
    eprintln!("error: {what}: {}", error_causes::with_causes(error));
    Failed
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_well_defined() {
        super::command().debug_assert();
    }
}
