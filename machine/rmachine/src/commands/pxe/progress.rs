//! The boot progress of machines, as `rmachine pxe ls` prints it.

use std::process::ExitCode;

use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_pxe::{Approval, Known, Progress};
use machine_types::MachineName;
use serde_json::{Value, json};

use super::{known, now};
use crate::commands::format::Format;
use crate::table::align;

/// The seconds without a request after which a machine counts as silent. Firmware that wants to boot asks every few
/// seconds.
const SILENCE: u64 = 60;

pub(super) fn list(context: &Context, name: &MachineName, format: Format) -> Result<ExitCode, Failure> {
    if format.is_json() {
        let row = |known: Known| {
            json!({
                "Mac": known.mac,
                "Name": known.name,
                "Address": known.address,
                "State": format!("{:?}", known.progress).to_lowercase(),
                "Seen": (known.seen != 0).then_some(known.seen),
                "Last": sentence(&known),
            })
        };
        say!("{:#}", Value::from_iter(known(context, name).into_iter().map(row)));
        return Ok(ExitCode::SUCCESS);
    }
    let mut lines = vec![["MAC", "NAME", "ADDRESS", "STATE", "SEEN", "LAST"].map(str::to_owned).to_vec()];
    for known in known(context, name) {
        lines.push(vec![
            known.mac.to_string(),
            known.name.clone().unwrap_or_else(|| "-".into()),
            known.address.map_or_else(|| "-".into(), |address| address.to_string()),
            format!("{:?}", known.progress).to_lowercase(),
            if known.seen == 0 { "never".into() } else { format!("{} ago", span(silent_for(&known, now()))) },
            sentence(&known),
        ]);
    }
    put!("{}", align(&lines));
    Ok(ExitCode::SUCCESS)
}

/// Describes a machine's boot progress for the user.
pub(crate) fn sentence(known: &Known) -> String {
    describe(known, now())
}

/// Returns the seconds since a machine was last seen. A machine that was never seen counts as silent forever.
pub(super) fn silent_for(known: &Known, now: u64) -> u64 {
    if known.seen == 0 { u64::MAX } else { now.saturating_sub(known.seen) }
}

fn describe(known: &Known, now: u64) -> String {
    if let Some(trouble) = &known.trouble {
        return trouble.clone();
    }
    if known.is_installed() {
        return "is installed, and boots from its disk".into();
    }
    let silence = silent_for(known, now);
    let is_silent = silence >= SILENCE && !known.is_done();
    match (known.approval, known.progress) {
        (Approval::No, Progress::Discovered) if is_silent => format!(
            "asked, and is silent for {}; approve it with `rmachine pxe approve {}`, then restart it",
            span(silence),
            known.mac
        ),
        (Approval::No, Progress::Discovered) => {
            format!("waits; approve it with `rmachine pxe approve {}`", known.mac)
        }
        (_, Progress::Approved) if known.seen == 0 => "approved; it has never asked".into(),
        (_, Progress::Approved) if is_silent => {
            format!("approved, and silent for {}; restart it", span(silence))
        }
        (_, Progress::Approved) => "approved".into(),
        (_, progress) if is_silent => {
            let reason = match progress {
                Progress::Configured => {
                    "the cluster does not see it; see its console and `rmachine status --cluster NAME`"
                }
                _ => "its system has not requested its config; check its memory, CPU and console",
            };
            format!("{}; silent for {}: {reason}", known.did, span(silence))
        }
        _ => known.did.clone(),
    }
}

fn span(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use machine_pxe::{Inventory, Mac};

    use super::*;

    #[test]
    fn a_silent_machine_is_distinguished_from_one_that_waits() {
        let mac = Mac([0x52, 0x54, 0, 0, 0, 1]);
        let mut inventory = Inventory::default();
        inventory.hear(mac, None, 1000);
        let message = |inventory: &Inventory, now: u64| describe(&inventory.machines[&mac], now);
        assert_eq!(message(&inventory, 1005), format!("waits; approve it with `rmachine pxe approve {mac}`"));
        assert!(
            message(&inventory, 1078).starts_with("asked, and is silent for 78 s;"),
            "{}",
            message(&inventory, 1078)
        );
        inventory.approve(mac, None, Approval::Always);
        assert_eq!(message(&inventory, 1005), "approved");
        assert_eq!(message(&inventory, 1600), "approved, and silent for 10 min; restart it");
        inventory.give_secret(mac, None, [0; 16], 2000).expect("approved");
        assert_eq!(message(&inventory, 2001), "was told what to load");
        assert!(
            message(&inventory, 2078).contains("silent for 78 s: its system has not requested its config")
        );
        inventory.served(mac, 2100);
        assert_eq!(message(&inventory, 9000), "has the config of its profile");
    }

    #[test]
    fn a_machine_that_never_asked_is_described_so() {
        let mac = Mac([0x52, 0x54, 0, 0, 0, 1]);
        let mut inventory = Inventory::default();
        inventory.approve(mac, None, Approval::Always);
        assert_eq!(describe(&inventory.machines[&mac], 5), "approved; it has never asked");
    }
}
