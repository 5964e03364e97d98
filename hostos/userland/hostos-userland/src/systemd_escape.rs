//! `systemd-escape`: escapes text and paths for use in unit names.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use clap::Parser;

/// Escape text for the name of a unit
#[derive(Debug, Parser)]
#[command(name = "systemd-escape")]
struct Call {
    /// Treat the text as a path
    #[arg(short, long)]
    path: bool,
    /// Undo the escaping
    #[arg(short, long, group = "form")]
    unescape: bool,
    /// Append this unit type, such as mount
    #[arg(long, group = "form")]
    suffix: Option<String>,
    /// Use the escaped text as the instance name of this template unit
    #[arg(long, group = "form")]
    template: Option<String>,
    /// What to escape
    #[arg(required = true)]
    texts: Vec<String>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        let convert = match (call.unescape, call.path) {
            (false, false) => unit_file::escape,
            (false, true) => unit_file::escape_path,
            (true, false) => unit_file::unescape,
            (true, true) => unit_file::unescape_path,
        };
        let name = |text: String| match (&call.suffix, &call.template) {
            (Some(suffix), _) => Ok(format!("{text}.{suffix}")),
            (_, Some(template)) if template.contains("@.") => {
                Ok(template.replacen('@', &format!("@{text}"), 1))
            }
            (_, Some(other)) => {
                Err(io::Error::other(format!("`{other}` is not a template, such as web@.service")))
            }
            (None, None) => Ok(text),
        };
        let names = call.texts.iter().map(|text| name(convert(text))).collect::<io::Result<Vec<_>>>()?;
        println!("{}", names.join(" "));
        Ok(0)
    })
}
