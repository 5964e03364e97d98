//! Three managers and a worker with one replicated volume, a client that writes wherever it can, and a store whose
//! messages are late.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::drbd::{Blocks, Connection, Drbd, File, SIZE};
use crate::agent::{Action, next_action};
use crate::leader::{self, View};
use crate::{Cluster, Endpoint, Machine, Record, Report, Reports, requests, reset, status};

pub(super) const MACHINES: usize = 4;
const MANAGERS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Violation {
    /// A machine acknowledged a write after another had become the writer.
    SecondWriter,
    /// The writer lacks an acknowledged write.
    LostWrite,
    /// A reset left the store without a quorum.
    LostQuorum,
}

#[derive(Default)]
pub(super) struct Host {
    pub(super) is_off: bool,
    pub(super) is_paused: bool,
    /// Whether fleetd is stopped, while the kernel runs.
    pub(super) lacks_agent: bool,
    /// The copy while it is not attached.
    file: Option<File>,
    pub(super) drbd: Option<Drbd>,
    own: Report,
    /// The index of the record that the machine has last received.
    received: usize,
}

pub(super) struct World {
    pub(super) random: StdRng,
    pub(super) hosts: [Host; MACHINES],
    /// The directions in which no packet arrives.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    pub(super) cluster: Cluster,
    pub(super) records: Vec<Record>,
    reports: Reports,
    late_reports: Vec<(usize, Option<Report>)>,
    is_fenced: bool,
    pub(super) acknowledged: Blocks,
    /// The machine that was promoted last, or on which the volume was first opened to tasks.
    writer: usize,
    counter: u32,
    pub(super) violations: BTreeSet<Violation>,
    pub(super) log: Vec<String>,
}

pub(super) fn id(machine: usize) -> String {
    machine.to_string()
}

impl World {
    pub(super) fn new(seed: u64, is_fenced: bool) -> Self {
        let machine = |index| Machine {
            hostname: format!("m{index}"),
            is_manager: index < MANAGERS,
            is_capable: true,
            suits_services: true,
            ..Machine::default()
        };
        let cluster = (0..MACHINES).map(|index| (id(index), machine(index))).collect();
        let record = requests::create(&cluster, "data", SIZE, None, &BTreeSet::new()).unwrap();
        Self {
            random: StdRng::seed_from_u64(seed),
            hosts: Default::default(),
            blocked: BTreeSet::new(),
            cluster,
            records: vec![record],
            reports: Reports::new(),
            late_reports: Vec::new(),
            is_fenced,
            // The first block stands for the filesystem.
            acknowledged: Blocks::from([0]),
            writer: 0,
            counter: 1,
            violations: BTreeSet::new(),
            log: vec![format!("seed {seed}")],
        }
    }

    pub(super) fn record(&self) -> &Record {
        self.records.last().unwrap()
    }

    pub(super) fn view(&self) -> View<'_> {
        View::new(self.record(), &self.reports, &self.cluster)
    }

    /// The machines of the primary and the secondary.
    pub(super) fn members(&self) -> [usize; 2] {
        [&self.record().primary, &self.record().secondary].map(|member| member.machine.parse().unwrap())
    }

    pub(super) fn machine(&mut self, machine: usize) -> &mut Machine {
        self.cluster.get_mut(&id(machine)).unwrap()
    }

    pub(super) fn store(&mut self, record: Record) {
        let Record { generation, phase, primary, secondary, .. } = &record;
        self.log.push(format!("record {generation}: {phase:?} {} {}", primary.machine, secondary.machine));
        if self.record().is_new && !record.is_new {
            self.writer = primary.machine.parse().unwrap();
        }
        self.records.push(record);
    }

    pub(super) fn cut_power(&mut self, machine: usize) {
        let host = &mut self.hosts[machine];
        host.file = host.drbd.take().map(|drbd| drbd.file).or(host.file.take());
        host.own = Report { generation: host.own.generation, copy: host.own.copy, ..Report::default() };
        host.is_off = true;
    }

    /// Lets one part of the system take one step.
    pub(super) fn step(&mut self) {
        let machine = self.random.random_range(0..MACHINES);
        match self.random.random_range(0..12) {
            0..3 => self.run_agent(machine),
            3..6 => self.run_kernel(machine),
            6..8 => self.write(machine),
            8 => self.deliver_report(),
            9 => self.notice(machine),
            _ => self.run_leader(),
        }
    }

    /// Chooses a copy as an operator would, who accepts the loss of what that copy lacks.
    pub(super) fn choose_copy(&mut self, machine: usize) -> bool {
        let Ok((record, _)) = requests::choose_copy(self.view(), &id(machine)) else { return false };
        self.acknowledged = &self.acknowledged & &self.hosts[machine].drbd.as_ref().unwrap().content();
        self.store(record);
        true
    }

    fn runs(&self, machine: usize) -> bool {
        !self.hosts[machine].is_off && !self.hosts[machine].is_paused
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.runs(from) && self.runs(to) && !self.blocked.contains(&(from, to))
    }

    fn talks(&self, one: usize, other: usize) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    fn store_leader(&self) -> Option<usize> {
        let supporters = |leader| (0..MANAGERS).filter(|other| self.talks(leader, *other)).count();
        (0..MANAGERS).find(|leader| cluster_core::quorum::is_majority(supporters(*leader), MANAGERS))
    }

    fn has_contact(&self, machine: usize) -> bool {
        !self.hosts[machine].lacks_agent && self.store_leader().is_some_and(|it| self.talks(it, machine))
    }

    fn unique(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn notice(&mut self, machine: usize) {
        if self.store_leader().is_some() {
            let is_down = !self.has_contact(machine);
            let machine = self.machine(machine);
            machine.is_down = is_down;
            machine.is_lost &= is_down;
        }
    }

    fn run_leader(&mut self) {
        if self.store_leader().is_none() {
            return;
        }
        if let Some(next) = leader::advance(self.view()) {
            self.store(next);
        } else if let Some(next) = reset::allow(self.view(), &BTreeSet::new()) {
            self.store(next);
            let resetting = reset::resetting(self.view()).unwrap();
            let staying =
                self.cluster.iter().filter(|(id, it)| it.is_manager && !it.is_down && *id != resetting);
            if self.cluster[resetting].is_manager && staying.count() < 2 {
                self.violations.insert(Violation::LostQuorum);
            }
        }
    }

    fn deliver_report(&mut self) {
        if !self.late_reports.is_empty() && self.store_leader().is_some() {
            let index = self.random.random_range(0..self.late_reports.len());
            let (machine, report) = self.late_reports.swap_remove(index);
            self.put_report(machine, report);
        }
    }

    fn put_report(&mut self, machine: usize, report: Option<Report>) {
        self.reports.remove(&id(machine));
        self.reports.extend(report.map(|report| (id(machine), report)));
    }

    fn run_agent(&mut self, machine: usize) {
        if !self.runs(machine) || self.hosts[machine].lacks_agent {
            return;
        }
        let has_contact = self.has_contact(machine);
        let host = &mut self.hosts[machine];
        if has_contact {
            host.received = self.random.random_range(host.received..self.records.len());
        }
        let record = self.records[host.received].clone();
        host.own.generation = host.own.generation.max(record.generation);
        host.own.device = host.drbd.as_ref().map(Drbd::device).unwrap_or_default();
        host.own.capacity = SIZE;
        host.own.endpoint = Some(Endpoint::new([192, 0, 2, 1].into(), id(machine)));
        let report = (host.own.copy != 0).then(|| host.own.clone());
        let action = next_action(&record, &id(machine), &host.own);
        if let Some(action) = action {
            self.log.push(format!("{machine} at {}: {action:?}", record.generation));
            self.perform(machine, &record, action);
        }
        if has_contact && matches!(action, None | Some(Action::Demote)) {
            if self.reports.get(&id(machine)) != report.as_ref() && self.random.random_ratio(1, 4) {
                self.late_reports.push((machine, report));
            } else {
                self.put_report(machine, report);
            }
        }
    }

    fn perform(&mut self, machine: usize, record: &Record, action: Action) {
        let unique = u64::from(self.unique());
        let host = &mut self.hosts[machine];
        let mut completed = Blocks::new();
        match (action, &mut host.drbd) {
            (Action::Create { copy, content }, _) => {
                host.file = Some(File::new(content, unique));
                host.own.copy = copy;
            }
            (Action::Attach, _) => {
                host.drbd = host.file.take().map(Drbd::attach);
                host.own.attachment = unique.to_string();
            }
            (Action::Delete, _) => {
                host.file = None;
                host.drbd = None;
                host.own = Report { generation: host.own.generation, ..Report::default() };
            }
            (Action::Reset, _) => {
                self.cut_power(machine);
                self.hosts[machine].is_off = false;
            }
            (Action::Connect, Some(drbd)) => {
                host.own.joined = record.link;
                let peer = record.peer(&id(machine)).unwrap().machine.parse().unwrap();
                // A machine that has missed the end of the previous link is still configured for that one.
                completed = drbd.lose_connection(Connection::Connecting(peer), self.is_fenced, unique);
            }
            (Action::Cut, Some(drbd)) => {
                completed = drbd.lose_connection(Connection::StandAlone, self.is_fenced, unique);
                drbd.flush();
                host.own.cut = record.link;
            }
            (Action::Promote, Some(drbd)) => {
                drbd.promote(unique);
                // The first copy of a new volume may be replaced at any time, because no task uses it yet.
                if !record.is_new {
                    self.writer = machine;
                    if !drbd.content().is_superset(&self.acknowledged) {
                        self.violations.insert(Violation::LostWrite);
                    }
                }
            }
            (Action::Resume, Some(drbd)) => completed = drbd.resume(unique),
            (Action::Demote, Some(drbd)) => drbd.demote(),
            (Action::Reserve { .. } | Action::GrowDevice { .. } | Action::GrowFilesystem { .. }, _) => {
                panic!("the volume grows by itself")
            }
            (_, None) => panic!("{action:?} needs a device"),
        }
        self.acknowledge(machine, completed);
    }

    /// Writes on any machine whose kernel allows it, as a task would that nobody has stopped.
    fn write(&mut self, machine: usize) {
        let block = self.unique();
        let has_task = self.records[..=self.hosts[machine].received].iter().rev().any(|record| {
            !record.is_new
                && record.primary.machine == id(machine)
                && record.primary.attachment == self.hosts[machine].own.attachment
        });
        let is_stopping = matches!(status::wait(self.view()), Some(status::Wait::Switching(_)));
        if has_task
            && self.runs(machine)
            && !(is_stopping && self.random.random())
            && let Some(drbd) = &mut self.hosts[machine].drbd
        {
            let completed = drbd.write(block);
            self.acknowledge(machine, completed);
        }
    }

    fn run_kernel(&mut self, machine: usize) {
        if !self.runs(machine) {
            return;
        }
        let unique = u64::from(self.unique());
        let Some(mut drbd) = self.hosts[machine].drbd.take() else { return };
        let mut completed = Blocks::new();
        if let Connection::Connecting(other) | Connection::Connected(other, _) = drbd.connection {
            let is_heard = self.reaches(machine, other);
            let is_answered = self.talks(machine, other);
            match (drbd.connection, &mut self.hosts[other].drbd) {
                (Connection::Connected(_, session), Some(peer))
                    if is_heard && peer.connection == Connection::Connected(machine, session) =>
                {
                    if is_answered && peer.is_diskless {
                        drbd.lose_peer_disk(unique);
                    }
                    if drbd.is_diskless {
                        peer.lose_peer_disk(unique);
                    }
                    if drbd.is_primary {
                        completed = drbd.replicate(peer, is_answered);
                    }
                    if !is_answered && self.random.random() {
                        completed =
                            drbd.lose_connection(Connection::Connecting(other), self.is_fenced, unique);
                    } else if is_answered && drbd.is_primary {
                        drbd.resynchronise(peer);
                        if self.random.random() {
                            drbd.barrier(peer);
                        }
                    }
                }
                (Connection::Connected(..), _) if self.random.random() => {
                    completed = drbd.lose_connection(Connection::Connecting(other), self.is_fenced, unique);
                }
                (Connection::Connecting(_), Some(peer))
                    if is_answered
                        && drbd.is_primary
                        && peer.connection == Connection::Connecting(machine) =>
                {
                    completed = drbd.connect(peer, unique, unique);
                }
                _ => {}
            }
        }
        self.hosts[machine].drbd = Some(drbd);
        self.acknowledge(machine, completed);
    }

    fn acknowledge(&mut self, machine: usize, mut blocks: Blocks) {
        if blocks.is_empty() {
            return;
        }
        if machine != self.writer {
            self.violations.insert(Violation::SecondWriter);
        }
        self.acknowledged.append(&mut blocks);
    }
}
