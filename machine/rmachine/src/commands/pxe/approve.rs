//! `rmachine pxe approve`: lets a machine boot, and says what happens next.

use std::process::ExitCode;

use machine_cluster::cluster;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_pxe::{Approval, Inventory, Known, Mac, Progress};
use machine_types::MachineName;

use super::progress::silent_for;
use super::{Approve, inventory_file, now, update};
use crate::current::named_or_current;

/// The longest expected gap, in seconds, between the boot requests of a machine that awaits approval. It is the
/// machine's retry interval plus a margin.
const TURN: u64 = 30;

pub(super) fn approve(context: &Context, args: &Approve) -> Result<ExitCode, Failure> {
    let cluster = named_or_current(context, args.cluster.cluster.as_ref())?;
    let path = inventory_file(context, &cluster);
    crate::named::refresh(context);
    if let Some(owner) = super::host::installed_as(context, args.mac) {
        return Err(Failure::new(format!("{} is machine `{owner}`, which boots from its disk", args.mac))
            .hint(format!("remove it first with `rmachine rm {owner}`")));
    }
    if let Some(name) = &args.name {
        is_free(context, &cluster, name, args.mac)?;
    }
    let approval = if args.once { Approval::Once } else { Approval::Always };
    let name = args.name.as_ref().map(ToString::to_string);
    let (before, others) = update(&path, |inventory| {
        let before = inventory.machines.get(&args.mac).cloned();
        inventory.approve(args.mac, name, approval);
        (before, waiting(inventory, now()))
    })?;
    put!("{}\n", answer(args.mac, before.as_ref(), &others, now()));
    Ok(ExitCode::SUCCESS)
}

/// Checks that no other machine has this name.
pub(super) fn is_free(
    context: &Context,
    cluster: &MachineName,
    name: &MachineName,
    mac: Mac,
) -> Result<(), Failure> {
    let kept = cluster::load(context, cluster)?;
    let own = mac.to_string();
    let is_member = kept.members.get(name).is_some_and(|member| member.mac.as_deref() != Some(&own));
    let known = super::known(context, cluster);
    let is_given = known.iter().any(|known| known.mac != mac && known.name.as_deref() == Some(name.as_str()));
    if !kept.members.contains_key(name) && context.store.exists(name) {
        return Err(Failure::new(format!("machine `{name}` exists already")).hint("choose another name"));
    }
    if let Some((present, _)) = kept.members.iter().find(|(_, member)| member.mac.as_deref() == Some(&own))
        && present != name
    {
        return Err(Failure::new(format!("{mac} is machine `{present}` already"))
            .hint(format!("to give it another name, run `rmachine pxe forget {mac}` first")));
    }
    if is_member || is_given {
        return Err(Failure::new(format!("`{name}` is another machine of cluster `{cluster}`"))
            .hint("choose another name; see `rmachine ls` and `rmachine pxe ls`"));
    }
    Ok(())
}

/// Returns the machines that wait for an approval now.
fn waiting(inventory: &Inventory, now: u64) -> Vec<Mac> {
    let waits = |known: &&Known| {
        known.approval == Approval::No
            && known.progress == Progress::Discovered
            && known.trouble.is_none()
            && silent_for(known, now) < 600
    };
    inventory.machines.values().filter(waits).map(|known| known.mac).collect()
}

fn answer(mac: Mac, before: Option<&Known>, others: &[Mac], now: u64) -> String {
    let Some(known) = before.filter(|known| known.seen != 0) else {
        let mut text = format!("approved {mac}, which has not asked yet; it boots when it does");
        if !others.is_empty() {
            let others: Vec<String> = others.iter().map(Mac::to_string).collect();
            text.push_str(&format!(
                "\nwaiting for approval: {}\nif you meant one of them, take this approval back: `rmachine pxe forget {mac}`",
                others.join(", ")
            ));
        }
        return text;
    };
    if let Some(trouble) = &known.trouble {
        return format!("approved {mac}, but it {trouble}");
    }
    if known.held && silent_for(known, now) < TURN {
        format!("approved {mac}; it boots within seconds")
    } else {
        format!("approved {mac}; restart it if it does not boot by itself")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_says_what_happens_next() {
        let [mac, typo] = [1, 2].map(|last| Mac([0x52, 0x54, 0, 0, 0, last]));
        let mut inventory = Inventory::default();
        inventory.hear(mac, None, 1000).held = true;
        let others = waiting(&inventory, 1010);
        assert_eq!(others, [mac]);
        let message = answer(typo, inventory.machines.get(&typo), &others, 1010);
        assert!(message.contains("has not asked yet") && message.contains(&mac.to_string()), "{message}");
        assert!(message.contains(&format!("pxe forget {typo}")), "{message}");
        let known = inventory.machines.get(&mac);
        assert!(answer(mac, known, &[], 1010).contains("within seconds"));
        assert!(answer(mac, known, &[], 1100).contains("restart it"));
        assert!(!answer(typo, None, &[], 1100).contains("waiting for"));
    }
}
