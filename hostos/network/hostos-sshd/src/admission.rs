//! Limits the clients that have not logged in yet: `MaxStartups` and `PerSourceMaxStartups`.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use etc_files::sshd::Settings;

const DEFAULT_TOTAL: usize = 256;
/// The default limit of unauthenticated clients per source address. It is less than the total limit, so that one
/// address cannot lock the others out.
const DEFAULT_PER_SOURCE: usize = 128;

/// A token for a client that has not logged in yet. The client is counted until the token is dropped.
pub(crate) type Startup = Arc<IpAddr>;

#[derive(Default)]
pub(crate) struct Startups {
    clients: Vec<Weak<IpAddr>>,
}

impl Startups {
    /// Admits a client. If a limit is reached, returns that limit's `sshd_config` keyword as the error. `MaxStartups`
    /// can drop clients at random before its full limit is reached. For that decision, the caller supplies `chance`, a
    /// random number below 100.
    pub(crate) fn admit(
        &mut self,
        client: IpAddr,
        settings: &Settings,
        chance: usize,
    ) -> Result<Startup, &'static str> {
        self.clients.retain(|startup| startup.strong_count() > 0);
        let numbers = settings.word("MaxStartups").unwrap_or_default().split(':').flat_map(str::parse);
        let (start, rate, full) = match numbers.collect::<Vec<usize>>()[..] {
            [start, rate, full] => (start, rate.min(100), full),
            [full] => (full, 100, full),
            _ => (DEFAULT_TOTAL, 100, DEFAULT_TOTAL),
        };
        let count = self.clients.len();
        if count >= full || count >= start && chance < rate + (100 - rate) * (count - start) / (full - start)
        {
            return Err("MaxStartups");
        }
        let per_source = match settings.first("PerSourceMaxStartups") {
            Some(_) => settings.number("PerSourceMaxStartups").unwrap_or(usize::MAX),
            None => DEFAULT_PER_SOURCE,
        };
        if self.clients.iter().filter_map(Weak::upgrade).filter(|other| **other == client).count()
            >= per_source
        {
            return Err("PerSourceMaxStartups");
        }
        let startup = Arc::new(client);
        self.clients.push(Arc::downgrade(&startup));
        Ok(startup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_leaves_room_for_others() {
        let mut startups = Startups::default();
        let mut admit = |host| startups.admit(IpAddr::from([192, 0, 2, host]), &Settings::default(), 0);
        let mut held: Vec<_> = (0..DEFAULT_PER_SOURCE).map(|_| admit(1).unwrap()).collect();
        assert_eq!(admit(1), Err("PerSourceMaxStartups"));
        held.extend((DEFAULT_PER_SOURCE..DEFAULT_TOTAL).map(|_| admit(2).unwrap()));
        assert_eq!(admit(3), Err("MaxStartups"));
        held.pop();
        assert!(admit(3).is_ok());
    }
}
