//! The simulated machines and their kv, and what users and faults do to them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use crate::layout::Program;
use crate::pass::{Next, Outcome, Pass, Step};
use crate::state::{Cluster, History, Observation, View};
use crate::{Settings, Version};

/// A program that runs.
pub(super) struct Unit {
    pub(super) version: Version,
    /// The serial number of the settings that the program was started with.
    pub(super) serial: u64,
    /// How often kv had been restored when the program started.
    pub(super) restores: u32,
    pub(super) ready_at: u64,
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) state: Observation,
    pub(super) units: BTreeMap<Program, Unit>,
    pub(super) is_off: bool,
    /// How long the node's API server takes to become ready.
    pub(super) start_seconds: u64,
    pub(super) starting_since: Option<u64>,
    pub(super) pass: Option<Pass>,
    /// Whether the simulation fails if this node's pass restarts the last ready API server. It is set if the node's API
    /// server was ready when the pass began. It is cleared by any fault that the pass cannot know of.
    pub(super) is_accountable: bool,
    pub(super) outcome: Option<Outcome>,
    /// The steps until kubed is killed.
    pub(super) crash_after: Option<u32>,
    /// The number of steps until a step fails.
    pub(super) fail_after: Option<u32>,
}

impl Node {
    pub(super) fn end_daemon(&mut self) {
        self.pass = None;
        self.outcome = None;
        self.state.is_bound = false;
        self.state.has_tasks = false;
    }
}

pub(super) struct World {
    pub(super) nodes: Vec<Node>,
    pub(super) kv: View,
    pub(super) is_kv_up: bool,
    pub(super) is_kv_full: bool,
    /// The node that holds the lock for starting an API server, and the time at which the lock expires.
    pub(super) turn: Option<(usize, u64)>,
    pub(super) restores: u32,
    /// The simulated time, in seconds.
    pub(super) now: u64,
    pub(super) seed: Option<u64>,
    pub(super) log: Vec<String>,
    backup: View,
    /// What the user installed last.
    newest: Cluster,
}

pub(super) fn address(at: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(at as u32)
}

impl World {
    /// Creates a cluster as it is right after the installation on the first manager.
    pub(super) fn new(managers: usize, workers: usize) -> Self {
        let mut world = Self {
            nodes: (0..managers + workers).map(|_| Node { start_seconds: 15, ..Node::default() }).collect(),
            kv: View::default(),
            is_kv_up: true,
            is_kv_full: false,
            turn: None,
            restores: 0,
            now: 0,
            seed: None,
            log: Vec::new(),
            backup: View::default(),
            newest: Cluster::new(Settings::new("k", Version::DEFAULT), "ca".into()),
        };
        (0..managers).for_each(|at| world.promote(at));
        world.nodes[0].state.has_secrets = true;
        world.hand_over(0);
        world
    }

    /// Installs settings with new flags and, if `upgrades` is set, a new version.
    pub(super) fn install(&mut self, at: usize, upgrades: bool) {
        if self.is_kv_up && self.has_everything(at) {
            self.log.push(format!("install on {at}"));
            self.newest.settings.serial += 1;
            self.newest.settings.version.patch += u16::from(upgrades);
            self.hand_over(at);
        }
    }

    fn hand_over(&mut self, at: usize) {
        let state = &mut self.nodes[at].state;
        state.programs.extend(Program::ALL.map(|program| (self.newest.settings.version, program)));
        state.cluster = Some(self.newest.clone());
        self.publish(Some(self.newest.clone()));
    }

    pub(super) fn publish(&mut self, cluster: Option<Cluster>) {
        self.kv.cluster = cluster;
        self.kv.position.revision += 1;
        self.kv.written = self.kv.position.revision;
    }

    fn has_everything(&self, at: usize) -> bool {
        let Node { state, is_off, .. } = &self.nodes[at];
        let is_current = state.cluster.as_ref() == Some(&self.newest);
        let has_files = state.has_secrets && state.missing(self.newest.settings.version).is_empty();
        !is_off && state.is_manager && is_current && has_files
    }

    pub(super) fn back_up(&mut self) {
        self.backup = self.kv.clone();
    }

    /// Restores kv from a backup. If `bumps` is set, the revision jumps far ahead. Otherwise the revision does not
    /// reveal the restore, because it has caught up with its former value before any node reads it.
    pub(super) fn restore(&mut self, bumps: bool) {
        self.disturb("restore".into());
        let mut position = self.kv.position;
        position.revision += if bumps { 1_000_000_000 } else { 1 };
        self.kv = View { position, managers: self.kv.managers.clone(), ..self.backup.clone() };
        self.restores += 1;
        self.turn = None;
        for node in self.nodes.iter_mut().filter(|node| node.state.is_manager) {
            node.state.data_time = Some(position.revision);
        }
    }

    pub(super) fn promote(&mut self, at: usize) {
        if !self.nodes[at].state.is_manager {
            self.disturb(format!("promote {at}"));
            self.kv.managers.push(address(at));
            self.nodes[at].state.is_manager = true;
            self.nodes[at].state.data_time = Some(self.kv.position.revision);
        }
    }

    /// Demotes a manager, but only if another running manager has the newest settings, the secrets and the programs.
    pub(super) fn demote(&mut self, at: usize) {
        if (0..self.nodes.len()).any(|other| other != at && self.has_everything(other)) {
            self.disturb(format!("demote {at}"));
            self.kv.managers.retain(|manager| *manager != address(at));
            self.nodes[at].state.is_manager = false;
            self.nodes[at].state.data_time = None;
        }
    }

    pub(super) fn power_off(&mut self, at: usize) {
        self.disturb(format!("power off {at}"));
        let node = &mut self.nodes[at];
        node.end_daemon();
        node.is_off = true;
        node.units.clear();
        node.starting_since = None;
        node.state.history = History::default();
    }

    pub(super) fn stop_kv(&mut self) {
        self.disturb("kv stops".into());
        self.is_kv_up = false;
    }

    pub(super) fn repair(&mut self) {
        self.log.push("repair".into());
        self.is_kv_up = true;
        self.nodes.iter_mut().for_each(|node| node.is_off = false);
    }

    /// Logs a fault or other event that the passes in progress cannot know of. Because of that, those passes are no
    /// longer blamed if they restart the last ready API server.
    pub(super) fn disturb(&mut self, event: String) {
        self.log.push(event);
        self.nodes.iter_mut().for_each(|node| node.is_accountable = false);
    }

    /// Advances the time. The simulation makes one timing assumption: after a manager renews the start lock, it
    /// restarts its API server before that lock expires.
    pub(super) fn wait(&mut self, seconds: u64) {
        self.now += seconds;
        let Some((holder, _)) = self.turn.filter(|(_, end)| *end < self.now) else { return };
        let next = self.nodes[holder].pass.as_ref().map(Pass::next);
        if !matches!(next, Some(Next::Step(Step::SaveRunning(_) | Step::Restart(Program::ApiServer, _)))) {
            self.log.push("the turn expires".into());
            self.turn = None;
        }
    }

    pub(super) fn is_ready(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let has_started = node.units.get(&Program::ApiServer).is_some_and(|unit| unit.ready_at <= self.now);
        self.is_kv_up && node.state.is_manager && has_started
    }

    /// Lets every node finish a pass.
    pub(super) fn round(&mut self) {
        for at in 0..self.nodes.len() {
            self.step(at);
            while self.nodes[at].pass.is_some() {
                self.step(at);
            }
        }
        self.wait(10);
    }

    /// Ends the faults, lets the nodes settle, and checks them.
    pub(super) fn converge(&mut self) {
        self.repair();
        let deadline = self.now + 5000;
        let mut quiet_rounds = 0;
        while quiet_rounds < 3 {
            assert!(self.now < deadline, "the nodes do not settle");
            self.round();
            let is_quiet = self.nodes.iter().all(|node| node.outcome == Some(Outcome::Settled));
            quiet_rounds = if is_quiet { quiet_rounds + 1 } else { 0 };
        }
        assert_eq!(self.kv.cluster.as_ref(), Some(&self.newest), "the newest settings are lost");
        let Settings { version, serial, .. } = self.newest.settings;
        for (at, Node { state, units, .. }) in self.nodes.iter().enumerate() {
            assert_eq!(state.has_secrets, state.is_manager, "the secrets of {at}");
            assert_eq!(self.is_ready(at), state.is_manager, "the API server of {at}");
            assert_eq!(units.len(), if state.is_manager { 4 } else { 1 }, "the programs of {at}");
            for (program, unit) in units {
                assert_eq!((unit.version, unit.serial), (version, serial), "{program:?} of {at} is outdated");
                assert_eq!(unit.restores, self.restores, "{program:?} of {at} has a stale cache");
            }
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log[self.log.len().saturating_sub(120)..].join("\n"));
            self.seed.iter().for_each(|seed| eprintln!("repeat it with KUBE_SEED={seed}"));
        }
    }
}
