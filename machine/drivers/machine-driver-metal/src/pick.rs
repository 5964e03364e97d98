//! Lets the user pick computers from a list that grows while they boot.

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use machine_core::driver::{DriverError, MachineDir};
use machine_pxe::Mac;
use machine_types::MachineName;

use crate::lan::Lan;
use crate::wait::Deadline;
use crate::{owner, terminal};

const MAX_ENTRIES: usize = 1024;

/// The list on the terminal. It is global so that a computer keeps its number from one question to the next.
static MENU: Mutex<Menu> = Mutex::new(Menu { entries: Vec::new() });

struct Menu {
    entries: Vec<Entry>,
}

#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) mac: Mac,
    /// The installer's ssh host key, if the computer is already running the installer. The list shows this key's
    /// fingerprint.
    pub(crate) host_key: Option<String>,
    description: String,
    owner: Option<MachineName>,
}

/// Asks which computer becomes this machine.
pub(crate) fn ask(
    lan: &Lan,
    machine: &MachineDir,
    hint: Option<Ipv4Addr>,
    deadline: &Deadline<'_>,
) -> Result<Entry, DriverError> {
    let mut menu = MENU.lock().unwrap_or_else(PoisonError::into_inner);
    let owners = owner::others(machine)?;
    if menu.entries.is_empty() {
        let source = if lan.server.is_some() { "the network" } else { "the installer's medium" };
        terminal::show(&format!("Boot the computers from {source}. They are listed as they appear.\n"));
    }
    let question = format!("Which computer becomes `{}`? Enter its number:\n", machine.name);
    terminal::show(&question);
    while !deadline.has_passed() {
        if let Some(answer) = terminal::line()? {
            match menu.take(&answer, &machine.name) {
                Ok(entry) => return Ok(entry),
                Err(reason) => terminal::show(&format!("{reason}\n{question}")),
            }
        }
        for mut entry in visible(lan, hint)? {
            entry.owner = owners.get(&entry.mac).cloned();
            if let Some(line) = menu.add(entry) {
                terminal::show(&line);
            }
        }
        deadline.pause()?;
    }
    Err(DriverError::check(format!("no computer was picked within {} s", deadline.seconds()))
        .hint("if none was listed, check the cables, the boot order and this workstation's firewall"))
}

fn visible(lan: &Lan, hint: Option<Ipv4Addr>) -> Result<Vec<Entry>, DriverError> {
    let mut entries = Vec::new();
    for found in lan.search(hint)?.installers {
        let whose = if found.is_ours { "installer" } else { "another storage path's installer" };
        let description = format!("{whose} at {}, {}, {}", found.address, found.model, found.fingerprint());
        entries.push(Entry { mac: found.macs[0], host_key: Some(found.host_key), description, owner: None });
    }
    for computer in lan.server.iter().flat_map(machine_pxe::installer::Server::computers) {
        let description = format!("requests a network boot ({})", computer.firmware);
        entries.push(Entry { mac: computer.mac, host_key: None, description, owner: None });
    }
    Ok(entries)
}

impl Menu {
    /// Adds or updates an entry. Returns a line to show if the computer is new, or has booted the installer since it
    /// was listed.
    fn add(&mut self, entry: Entry) -> Option<String> {
        let index =
            self.entries.iter().position(|known| known.mac == entry.mac).unwrap_or(self.entries.len());
        let owner = entry.owner.as_ref().map(|name| format!("; it is machine `{name}`")).unwrap_or_default();
        let line = format!("{:3}  {}  {}{owner}\n", index + 1, entry.mac, entry.description);
        match self.entries.get_mut(index) {
            Some(known) if known.owner.is_none() && known.host_key.is_none() && entry.host_key.is_some() => {
                *known = entry;
            }
            None if index < MAX_ENTRIES => self.entries.push(entry),
            _ => return None,
        }
        Some(line)
    }

    fn take(&mut self, answer: &str, name: &MachineName) -> Result<Entry, String> {
        let index = answer.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let entry =
            index.and_then(|index| self.entries.get_mut(index)).ok_or("That number is not in the list.")?;
        if let Some(owner) = &entry.owner {
            return Err(format!("That computer is machine `{owner}` already."));
        }
        entry.owner = Some(name.clone());
        Ok(entry.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_computer_keeps_its_number_and_its_key_and_is_picked_once() {
        let entry = |last, key: Option<&str>| Entry {
            mac: Mac([2, 0, 0, 0, 0, last]),
            host_key: key.map(str::to_owned),
            description: "PC".into(),
            owner: None,
        };
        let mut menu = Menu { entries: Vec::new() };
        assert!(menu.add(entry(9, None)).is_some());
        assert_eq!(menu.add(entry(5, None)).unwrap(), "  2  02:00:00:00:00:05  PC\n");
        assert!(menu.add(entry(9, None)).is_none());
        assert!(menu.add(entry(9, Some("shown"))).unwrap().starts_with("  1"));
        assert!(menu.add(entry(9, Some("another"))).is_none());
        let name = "a".parse().unwrap();
        assert_eq!(menu.take("1", &name).unwrap().host_key.unwrap(), "shown");
        assert!(["1", "0", "3", "", "y"].iter().all(|answer| menu.take(answer, &name).is_err()));
    }
}
