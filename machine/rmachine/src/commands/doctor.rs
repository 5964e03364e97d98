//! `rmachine doctor`: checks this workstation and its machines, and says how to fix what is wrong. It changes nothing.
//!
//! `facts` gathers the data within a deadline, and `verdicts` evaluates it without I/O.

mod distribution;
mod facts;
mod verdicts;

use std::process::ExitCode;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;
use serde_json::json;
use verdicts::{Level, Verdict};

use crate::colour::red;
use crate::commands::format::{Format, Style};

/// Flags of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    format: Format,
}

pub(crate) fn run(context: &Context, args: &Doctor) -> Result<ExitCode, Failure> {
    let verdicts = verdicts::judge(&facts::gather(&context.store));
    let is_healthy = verdicts.iter().all(|it| it.status != Level::Error);
    match args.format.style() {
        Style::Table => verdicts.iter().for_each(print),
        Style::Json => say!("{:#}", json!({ "Healthy": is_healthy, "Checks": verdicts })),
    }
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn print(Verdict { check, status, detail, remedy }: &Verdict) {
    let status = match status {
        Level::Ok => "ok     ".to_owned(),
        Level::Warning => "warning".to_owned(),
        Level::Error => red("error  "),
    };
    say!("{status}  {check:<8} {detail}");
    if !remedy.is_empty() {
        say!("{:18}fix: {remedy}", "");
    }
}
