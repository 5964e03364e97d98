//! Tracks the computers that the installer's boot server has seen on its network.

use std::collections::BTreeSet;
use std::fmt;
use std::net::Ipv4Addr;
use std::time::Instant;

use uuid::Uuid;

use crate::Mac;
use crate::dhcp::Question;

/// The maximum number of tracked computers. When it is reached, all computers that have not been picked are forgotten.
const MAX_COMPUTERS: usize = 4096;

/// A computer that has requested a network boot.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Computer {
    /// The MAC address of the card that the computer boots from.
    pub mac: Mac,
    /// The firmware's UUID, which other computers may share.
    pub uuid: Option<Uuid>,
    /// The kind of firmware, such as `BIOS` or `UEFI`.
    pub firmware: &'static str,
    /// The stage that the computer's last boot reached.
    pub stage: Stage,
    /// The computer's IP address. From [`Stage::Started`] on, this is the installer's address. Before that stage it is
    /// the firmware's address, which may be different.
    pub address: Option<Ipv4Addr>,
    /// Why the server cannot boot the computer.
    pub failure: Option<String>,
    /// The time of the computer's last request.
    pub last_heard: Instant,
}

/// The steps of a boot, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Stage {
    /// The firmware has requested a boot, but got no answer.
    Asking,
    /// The firmware was offered a boot loader.
    Offered,
    /// The firmware has requested the boot loader.
    Loader,
    /// The boot loader has the script that names kernel and initramfs.
    Kernel,
    /// The installer runs, and has fetched its config.
    Started,
    /// The computer is left to boot from its disk.
    Installed,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Asking => "requesting a network boot",
            Self::Offered => "getting an address",
            Self::Loader => "loading the boot loader",
            Self::Kernel => "loading the kernel",
            Self::Started => "starting the installer",
            Self::Installed => "booting from its disk",
        })
    }
}

impl Computer {
    /// Returns what the user should check if the computer is stuck at its stage.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self.stage {
            Stage::Asking => "its firmware has stopped requesting a network boot; restart it",
            Stage::Offered if self.address.is_none() => {
                "it has not requested an address; check that the network has a DHCP server"
            }
            Stage::Offered => "check that this workstation's firewall admits 69/udp, 4011/udp and 4011/tcp",
            Stage::Loader => {
                "check that this workstation's firewall admits 4011/tcp; Secure Boot also needs 68/udp, and firmware \
                 that trusts Microsoft's third-party UEFI CA"
            }
            Stage::Kernel => {
                "see its console; it may lack memory, or the image a driver for its network card"
            }
            Stage::Started => "see its console, and check that this workstation reaches its port 22",
            Stage::Installed => "see its console, and check that the disk is in its firmware's boot order",
        }
    }

    /// Records that the computer has reached `stage`, with a request from `address`.
    pub(super) fn reach(&mut self, stage: Stage, address: Ipv4Addr) {
        self.stage = stage;
        self.address = Some(address);
        self.last_heard = Instant::now();
    }
}

#[derive(Default)]
pub(super) struct Computers {
    pub(super) heard: Vec<Computer>,
    picked: BTreeSet<Mac>,
}

impl Computers {
    pub(super) fn pick(&mut self, mac: Mac) {
        if self.picked.insert(mac) {
            self.set_stage(mac, Stage::Asking);
        }
    }

    pub(super) fn installed(&mut self, mac: Mac) {
        self.picked.remove(&mac);
        self.set_stage(mac, Stage::Installed);
    }

    /// Records a DHCP message from a computer's firmware.
    pub(super) fn hear(&mut self, question: &Question, failure: Option<String>) {
        let address = question.address();
        if address.is_some() {
            // If another computer is recorded at this address, the router has since reassigned the address.
            for former in self.heard.iter_mut().filter(|computer| computer.address == address) {
                former.address = None;
            }
        }
        let firmware =
            question.foreign_firmware().unwrap_or(if question.arch == 0 { "BIOS" } else { "UEFI" });
        let heard = Computer {
            mac: question.mac,
            uuid: question.uuid,
            firmware,
            stage: Stage::Asking,
            address,
            failure,
            last_heard: Instant::now(),
        };
        if let Some(known) = self.find(question.mac) {
            *known = Computer { stage: known.stage, address: address.or(known.address), ..heard };
            return;
        }
        if self.heard.len() >= MAX_COMPUTERS {
            self.heard.retain(|computer| self.picked.contains(&computer.mac));
        }
        self.heard.push(heard);
    }

    pub(super) fn find(&mut self, mac: Mac) -> Option<&mut Computer> {
        self.heard.iter_mut().find(|computer| computer.mac == mac)
    }

    /// Returns the first computer that satisfies `matches` and has been picked for installation.
    pub(super) fn served(&mut self, matches: impl Fn(&Computer) -> bool) -> Option<&mut Computer> {
        self.heard.iter_mut().find(|computer| matches(computer) && self.picked.contains(&computer.mac))
    }

    fn set_stage(&mut self, mac: Mac, stage: Stage) {
        if let Some(computer) = self.find(mac) {
            computer.stage = stage;
        }
    }
}
