//! Lets installed machines boot from their disks, even if the network comes first in their boot order.
//!
//! `hostos install` reports a finished installation, identifying itself with the secret of that boot. From then on the
//! server ignores the machine's firmware. The alternative would be to send a boot loader that exits, but some firmware
//! does not cope with that, whereas all firmware copes with getting no answer.

use super::{BootServer, UNREADABLE, now};
use crate::{Answer, Known, install};

impl BootServer {
    /// Records that a machine has finished its installation. `secret` is the secret that the machine booted with.
    pub(super) fn installed(&self, secret: &str) -> Answer {
        let recorded = self.update(|inventory| {
            let known = inventory.booted_with(secret)?;
            known.installed = Some(self.install_request(known).unwrap_or_default());
            known.seen = now();
            Some(())
        });
        match recorded {
            Some(Some(())) => Answer::text(200, "recorded\n"),
            Some(None) => Answer::text(410, "no machine booted with this secret\n"),
            None => Answer::text(500, format!("{UNREADABLE}\n")),
        }
    }

    /// Whether the machine is installed, and its group has not requested another installation since.
    pub(super) fn boots_from_disk(&self, known: &Known) -> bool {
        let Some(fulfilled) = &known.installed else { return false };
        self.install_request(known).is_none_or(|request| request == *fulfilled)
    }

    fn install_request(&self, known: &Known) -> Option<String> {
        let (group, _) = self.groups.select(&known.labels)?;
        install::request_id(group.metadata.get("install_again")?)
    }
}
