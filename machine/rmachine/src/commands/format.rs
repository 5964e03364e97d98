//! The flag `--json` of commands that list or show something.

use clap::{Args, ValueEnum};

/// How a command prints its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Style {
    Table,
    Json,
}

/// The flag `--json`, and its former spelling `--format json`.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Format {
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[arg(long, hide = true, conflicts_with = "json")]
    format: Option<Style>,
}

impl Format {
    pub(crate) fn style(self) -> Style {
        self.format.unwrap_or(if self.json { Style::Json } else { Style::Table })
    }

    pub(crate) fn is_json(self) -> bool {
        self.style() == Style::Json
    }
}
