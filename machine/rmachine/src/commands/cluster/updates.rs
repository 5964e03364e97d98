//! `rmachine cluster updates`: manages the settings with which all machines of a cluster update by themselves.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use machine_cluster::hardening::in_store;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_release::PublicKey;
use machine_types::MachineName;
use serde_json::json;
use update_core::Settings;

use super::Name;
use crate::commands::image::publish::public_keys;

/// Arguments of `cluster updates`.
#[derive(Debug, Args)]
pub(super) struct Updates {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Turn automatic updates on, or replace their settings
    Set {
        /// Name of the cluster [default: the current one]
        #[arg(long = "cluster", value_name = "NAME", required = false)]
        name: MachineName,
        /// Settings of update.conf; SOURCE=URL is required
        #[arg(value_name = "KEY=VALUE", required = true)]
        settings: Vec<String>,
        /// File with the public keys that verify releases
        /// [default: the cluster's present keys, or those of `image keys`]
        #[arg(long, value_name = "FILE")]
        keys: Option<PathBuf>,
    },
    /// Print the settings and the public keys
    Show(Name),
    /// Turn automatic updates off
    Off(Name),
}

pub(super) fn run(context: &Context, args: &Updates) -> Result<ExitCode, Failure> {
    match &args.action {
        Action::Set { name, settings, keys } => set(context, name, settings, keys.as_deref())?,
        Action::Show(Name { name }) => {
            let stored = in_store(context, name, async |store| store.update_settings().await)?;
            match stored["settings"].as_str() {
                Some(settings) => put!("{settings}{}", stored["keys"].as_str().unwrap_or_default()),
                None => say!("off"),
            }
        }
        Action::Off(Name { name }) => {
            in_store(context, name, async |store| store.set_update_settings(None).await)?;
            eprintln!(
                "the machines of `{name}` no longer update by themselves, unless they have their own SOURCE"
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn set(context: &Context, name: &MachineName, pairs: &[String], file: Option<&Path>) -> Result<(), Failure> {
    let settings = settings_text(pairs)
        .map_err(|problem| Failure::new(problem).hint("docs/reference/updates.md lists the settings"))?;
    let given = file.map(read_keys).transpose()?;
    let stored = in_store(context, name, async |store| store.update_settings().await)?;
    let keys = match given.or_else(|| stored["keys"].as_str().map(str::to_owned)) {
        Some(keys) => keys,
        None => public_keys(context)?,
    };
    let value = json!({ "settings": settings, "keys": keys });
    in_store(context, name, async |store| store.set_update_settings(Some(&value)).await)?;
    eprintln!("the machines of `{name}` now update by themselves, unless they run release 0.5.0 or older");
    Ok(())
}

fn read_keys(path: &Path) -> Result<String, Failure> {
    let message = format!("could not use the keys in {}", path.display());
    let text = text_input::read(path).map_err(|error| Failure::because(&message, &error))?;
    PublicKey::parse_all(&text).map_err(|error| Failure::because(&message, &error))?;
    Ok(text)
}

/// Returns the text of an `update.conf`, once the machines' own parser has accepted it.
fn settings_text(pairs: &[String]) -> Result<String, String> {
    let mut text = String::new();
    for pair in pairs {
        let is_plain = !pair.contains(|c: char| c.is_control() || "\"\\#".contains(c));
        match pair.split_once('=') {
            Some((key, value)) if is_plain => text.push_str(&format!("{key}=\"{value}\"\n")),
            _ => return Err(format!("`{pair}` is not KEY=VALUE without quotes, backslashes and `#`")),
        }
    }
    let settings = Settings::parse(&text).map_err(|error| format!("the settings are not valid: {error}"))?;
    if settings.source.is_some() { Ok(text) } else { Err("the setting SOURCE=URL is missing".to_owned()) }
}

#[test]
fn only_complete_and_valid_settings_are_stored() {
    let text = |line: &str| settings_text(&Vec::from_iter(line.split(',').map(str::to_owned)));
    let stored = text("SOURCE=https://a/b,REBOOT_WINDOW_START=Thu 04:00,REBOOT_WINDOW_LENGTH=1h").unwrap();
    assert!(stored.starts_with("SOURCE=\"https://a/b\"\nREBOOT_WINDOW_START=\"Thu 04:00\"\n"), "{stored}");
    for line in ["TRIES=1", "SOURCE=a", "https://a", "SOURCE=/a,WINDOW=1", "SOURCE=/a\nTRIES=1"] {
        assert!(text(line).is_err(), "{line}");
    }
}
