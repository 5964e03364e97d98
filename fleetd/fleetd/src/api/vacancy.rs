//! Decides whether the worker token admits a machine under the id of a member that is down.
//!
//! The new machine would get the member's tasks, and their secrets. A member that has a disk proves its identity with
//! its key, so it never needs the token again. A diskless worker has no key after a boot, and only its address
//! identifies it.

use std::net::IpAddr;

use fleet_join::{Member, MemberRole};

/// The member that has the requested id.
pub(super) struct Holder<'a> {
    pub(super) member: &'a Member,
    /// Whether rmachine created the machine. Such a machine returns with an invitation.
    pub(super) is_created: bool,
    /// Whether the machine has reported that its keys survive a boot.
    pub(super) keeps_keys: bool,
}

impl Holder<'_> {
    /// Returns why a request from `source` may not take the id, as words that follow the member's id.
    pub(super) fn objection(&self, source: Option<IpAddr>) -> Option<String> {
        // The first call from a worker with a manager's id would revoke the manager's certificates.
        if self.member.role == MemberRole::Manager {
            return Some("is a manager".into());
        }
        if self.is_created {
            return Some("was created by rmachine".into());
        }
        if self.keeps_keys {
            return Some("has its key on its disk".into());
        }
        let addresses = self.member.names.iter().filter_map(|name| name.parse::<IpAddr>().ok());
        // Every certificate has the loopback addresses.
        let own: Vec<IpAddr> = addresses.filter(|address| !address.is_loopback()).collect();
        // A client of the local socket is an administrator.
        let source = source?;
        let first = own.first()?;
        (!own.contains(&source))
            .then(|| format!("has the address {first}, but this request comes from {source}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_diskless_worker_returns_by_token_and_only_from_its_address() {
        let names = ["10.0.0.2", "127.0.0.1", "w"].map(str::to_owned).into();
        let worker = Member {
            machine_id: "w".into(),
            role: MemberRole::Worker,
            names,
            valid_until: 0,
            certificates: Vec::new(),
        };
        let manager = Member { role: MemberRole::Manager, ..worker.clone() };
        let diskless = || Holder { member: &worker, is_created: false, keeps_keys: false };
        let admits = |holder: Holder<'_>, source: &str| holder.objection(source.parse().ok()).is_none();
        assert!(admits(diskless(), "10.0.0.2"));
        assert!(!admits(diskless(), "10.0.0.3"));
        assert!(!admits(diskless(), "127.0.0.1"));
        assert!(!admits(Holder { keeps_keys: true, ..diskless() }, "10.0.0.2"));
        assert!(!admits(Holder { is_created: true, ..diskless() }, "10.0.0.2"));
        assert!(!admits(Holder { member: &manager, ..diskless() }, "10.0.0.2"));
    }
}
