//! The workstation's end of the control channel of `hostos_api::shares`. It sends the machine the desired bind mounts,
//! and stores the machine's answer. A machine that is paused or silent blocks only the thread that writes to it.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufReader, Write as _};
use std::mem::discriminant;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use hostos_api::shares::{Bind, Order, Report, line, messages};

use super::State;

/// The maximum number of characters shown of a machine's error.
const MAX_REASON: usize = 1000;

#[derive(Default)]
pub(super) struct Channel {
    dialogue: Mutex<Dialogue>,
    changed: Condvar,
}

#[derive(Default)]
struct Dialogue {
    binds: Vec<Bind>,
    session: Option<u64>,
    /// The serial number of the latest request for bind mounts.
    serial: u64,
    /// The mount failures that the machine reported for the latest request, or `None` until the machine has answered.
    failures: Option<BTreeMap<u32, String>>,
    /// The messages that wait to be sent to the machine: at most one of each variant of `Order`.
    outbox: VecDeque<Order>,
}

impl Dialogue {
    fn send(&mut self, order: Order) {
        self.outbox.retain(|waiting| discriminant(waiting) != discriminant(&order));
        self.outbox.push_back(order);
    }

    fn send_binds(&mut self) {
        self.serial += 1;
        self.failures = None;
        if let Some(session) = self.session {
            self.send(Order::Mount { session, serial: self.serial, binds: self.binds.clone() });
        }
    }

    fn receive(&mut self, report: Report) {
        match report {
            Report::Hello { session } => {
                self.session = Some(session);
                self.send_binds();
            }
            Report::Mounted { serial, failures } if serial == self.serial => self.failures = Some(failures),
            _ => {}
        }
    }

    fn state(&self, entry: u32) -> State {
        match self.failures.as_ref().map(|failures| failures.get(&entry)) {
            None => State::Connected,
            Some(None) => State::Mounted,
            Some(Some(reason)) => State::Refused(
                reason.chars().filter(|letter| !letter.is_control()).take(MAX_REASON).collect(),
            ),
        }
    }
}

impl Channel {
    /// Talks to the machine from now on, until the process ends.
    pub(super) fn connect(self: &Arc<Self>, mut stream: UnixStream) -> io::Result<()> {
        self.change(|dialogue| dialogue.outbox.push_front(Order::Greet));
        let this = Arc::clone(self);
        let reports = messages(BufReader::new(stream.try_clone()?));
        thread::Builder::new()
            .spawn(move || reports.for_each(|report| this.change(|it| it.receive(report))))?;
        let this = Arc::clone(self);
        thread::Builder::new().spawn(move || while stream.write_all(&line(&this.next_order())).is_ok() {})?;
        Ok(())
    }

    pub(super) fn send(&self, order: Order) {
        self.change(|dialogue| dialogue.send(order));
    }

    /// Requests these bind mounts from the machine, unless they were already requested. If mounting `entry` failed, the
    /// request is sent again so that the machine retries.
    pub(super) fn order(&self, binds: Vec<Bind>, entry: Option<u32>) {
        self.change(|dialogue| {
            let has_failed = entry.is_some_and(|entry| matches!(dialogue.state(entry), State::Refused(_)));
            if has_failed || dialogue.binds != binds {
                dialogue.binds = binds;
                dialogue.send_binds();
            }
        });
    }

    /// Waits up to `limit` for the machine to answer the latest request for bind mounts, and returns the state of
    /// `entry`.
    pub(super) fn wait(&self, entry: u32, limit: Duration) -> State {
        let waited =
            self.changed.wait_timeout_while(self.lock(), limit, |dialogue| dialogue.failures.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.state(entry)
    }

    fn next_order(&self) -> Order {
        let waited = self.changed.wait_while(self.lock(), |dialogue| dialogue.outbox.is_empty());
        waited.unwrap_or_else(PoisonError::into_inner).outbox.pop_front().expect("it is not empty")
    }

    fn change(&self, change: impl FnOnce(&mut Dialogue)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Dialogue> {
        self.dialogue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_counts_as_mounted_only_after_the_answer_to_the_latest_order() {
        let (ours, mut machine) = UnixStream::pair().expect("sockets");
        let limit = Duration::from_secs(10);
        machine.set_read_timeout(Some(limit)).expect("set");
        let mut orders = messages::<Order>(BufReader::new(machine.try_clone().expect("cloned")));
        let mut say = |report: Report| machine.write_all(&line(&report)).expect("sent");
        let binds = vec![Bind::new(7, "/mnt/a".into(), false)];
        let mount = |session, serial| Some(Order::Mount { session, serial, binds: binds.clone() });
        let channel = Arc::new(Channel::default());
        channel.order(binds.clone(), None);
        channel.connect(ours).expect("threads");
        assert_eq!(orders.next(), Some(Order::Greet));

        say(Report::Hello { session: 1 });
        assert_eq!(orders.next(), mount(1, 2));
        say(Report::Mounted { serial: 2, failures: [(7, "no\x1b".to_owned())].into() });
        assert_eq!(channel.wait(7, limit), State::Refused("no".into()));
        channel.order(binds.clone(), Some(7));
        assert_eq!(orders.next(), mount(1, 3));

        // The machine answers and reboots.
        say(Report::Mounted { serial: 3, failures: BTreeMap::new() });
        say(Report::Hello { session: 2 });
        assert_eq!(orders.next(), mount(2, 4));
        assert_eq!(channel.wait(7, Duration::ZERO), State::Connected);
        say(Report::Mounted { serial: 4, failures: BTreeMap::new() });
        assert_eq!(channel.wait(7, limit), State::Mounted);
        channel.order(binds.clone(), Some(7));
        assert_eq!(channel.wait(7, Duration::ZERO), State::Mounted);
    }
}
