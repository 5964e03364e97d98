//! Simulates managers, their kernels and a router on one link, with stalls, crashes, partitions and lost frames.

use rand::prelude::*;

use crate::election::{Election, Fitness, Heard, LIFETIME, Message, TICK};
use crate::frame::Mac;

const LIFE: u32 = (LIFETIME.as_millis() / TICK.as_millis()) as u32;
const OTHER_HOST: usize = 99;

struct Machine {
    election: Election,
    fitness: Fitness,
    inbox: Vec<Heard>,
    /// The number of ticks until the machine's kernel removes the floating address.
    lifetime: u32,
    /// The ticks until the stalled daemon runs again.
    stall: u32,
    idle: u32,
    /// The machine's network segment. The router is in segment 0.
    segment: usize,
    is_deaf: bool,
}

struct World {
    random: StdRng,
    machines: Vec<Machine>,
    loss: f64,
    has_other_host: bool,
    /// The index of the machine to which the router's ARP cache maps the floating address.
    route: Option<usize>,
    claims: usize,
}

fn mac(index: usize) -> Mac {
    [index as u8; 6].into()
}

impl Machine {
    fn boot(index: usize) -> Self {
        let election = Election::new(mac(index), false);
        Self {
            election,
            fitness: Fitness::Ready,
            inbox: Vec::new(),
            lifetime: 0,
            stall: 0,
            idle: 0,
            segment: 0,
            is_deaf: false,
        }
    }
}

impl World {
    fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            let mut order: Vec<_> = (0..self.machines.len()).collect();
            order.shuffle(&mut self.random);
            order.into_iter().for_each(|index| self.tick(index));
        }
    }

    fn tick(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        machine.lifetime = machine.lifetime.saturating_sub(1);
        if machine.stall > 0 {
            machine.stall -= 1;
            machine.idle += 1;
            return;
        }
        if machine.idle >= LIFE {
            machine.election = Election::new(mac(index), false);
            machine.inbox.clear();
        }
        machine.idle = 0;
        machine.inbox.drain(..).for_each(|heard| machine.election.hear(heard));
        let messages = machine.election.tick(machine.fitness, false);
        self.claims += usize::from(machine.election.holds() && machine.lifetime == 0);
        machine.lifetime = if machine.election.holds() { LIFE } else { 0 };
        messages.into_iter().for_each(|message| self.send(index, message));
    }

    fn send(&mut self, from: usize, message: Message) {
        let segment = self.machines[from].segment;
        for to in (0..self.machines.len()).filter(|to| *to != from) {
            if self.machines[to].segment != segment || self.machines[to].is_deaf {
                continue;
            }
            match message {
                Message::Beacon(beacon) => self.deliver(to, Heard::Beacon(mac(from), beacon)),
                Message::Announce => self.deliver(to, Heard::InUse(mac(from))),
                Message::Probe if self.machines[to].lifetime > 0 => self.deliver(from, Heard::InUse(mac(to))),
                Message::Probe => {}
                Message::CallWitnesses => self.deliver(from, Heard::Witness),
            }
        }
        match message {
            _ if segment != 0 => {}
            Message::Announce if !self.random.random_bool(self.loss) => self.route = Some(from),
            Message::Probe if self.has_other_host => self.deliver(from, Heard::InUse(mac(OTHER_HOST))),
            Message::CallWitnesses => self.deliver(from, Heard::Witness),
            _ => {}
        }
    }

    fn deliver(&mut self, to: usize, heard: Heard) {
        if !self.machines[to].is_deaf && !self.random.random_bool(self.loss) {
            self.machines[to].inbox.push(heard);
        }
    }

    fn is_served(&self) -> bool {
        self.route.is_some_and(|index| self.machines[index].lifetime > 0 && self.machines[index].segment == 0)
    }

    /// Returns the holder, asserting that there is exactly one and that the router knows it.
    #[track_caller]
    fn holder(&self) -> usize {
        let holders: Vec<_> = (0..self.machines.len()).filter(|it| self.machines[*it].lifetime > 0).collect();
        assert_eq!(holders, [self.route.expect("the address was announced")]);
        holders[0]
    }

    fn pick(&mut self) -> usize {
        self.random.random_range(0..self.machines.len())
    }
}

/// Runs `story` in a settled world for each seed, passing it the holder.
fn for_each_seed(story: impl Fn(&mut World, usize)) {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse::<u64>().unwrap());
    let first = number("FLOATING_SEED", 0);
    for seed in first..first + number("FLOATING_SEEDS", 25) {
        println!("FLOATING_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut machines: Vec<_> = (0..random.random_range(2..=5)).map(Machine::boot).collect();
        machines.iter_mut().for_each(|machine| machine.stall = random.random_range(0..8));
        let ticks = random.random_range(60..80);
        let mut world = World { random, machines, loss: 0.0, has_other_host: false, route: None, claims: 0 };
        world.run(ticks);
        world.claims = 0;
        let holder = world.holder();
        story(&mut world, holder);
    }
}

#[test]
fn a_holder_that_is_cut_off_is_replaced_in_ten_ticks_and_does_not_take_the_address_back() {
    for_each_seed(|world, holder| {
        world.machines[holder].segment = 1;
        world.run(10);
        assert!(world.is_served());
        world.run(10);
        let successor = world.holder();
        world.machines[holder].segment = 0;
        world.run(100);
        assert_eq!((world.holder(), world.claims), (successor, 1));
    });
}

#[test]
fn a_planned_move_leaves_no_gap() {
    for fitness in [Fitness::Unable, Fitness::Unhealthy, Fitness::Drained] {
        for_each_seed(|world, holder| {
            world.machines[holder].fitness = fitness;
            for _ in 0..3 {
                world.run(1);
                assert!(world.is_served());
            }
            assert_ne!(world.holder(), holder);
        });
    }
}

#[test]
fn slow_daemons_lost_frames_and_the_troubles_of_standbys_move_nothing() {
    for_each_seed(|world, holder| {
        world.loss = 0.002;
        for _ in 0..30 {
            let index = world.pick();
            let ticks = world.random.random_range(1..LIFE - 4);
            match world.random.random_range(0..4) {
                0 if index != holder => world.machines[index].is_deaf = true,
                1 if index != holder => world.machines[index].segment = 1,
                2 => world.machines[index].election = Election::new(mac(index), index == holder),
                _ => world.machines[index].stall = ticks,
            }
            world.run(ticks);
            world.machines[index].is_deaf = false;
            world.machines[index].segment = 0;
            world.run(2);
        }
        assert_eq!((world.holder(), world.claims), (holder, 0));
    });
}

#[test]
fn a_problem_that_all_share_moves_nothing() {
    for_each_seed(|world, holder| {
        world.machines.iter_mut().for_each(|machine| machine.fitness = Fitness::Unhealthy);
        world.run(100);
        for index in 0..world.machines.len() {
            world.machines[index].fitness = Fitness::Ready;
            world.run(8);
        }
        assert_eq!((world.holder(), world.claims), (holder, 0));
    });
}

#[test]
fn a_dead_daemons_address_is_taken_but_not_from_another_host() {
    for_each_seed(|world, holder| {
        world.has_other_host = true;
        world.run(21);
        assert_eq!(world.machines[holder].election.other_host(), Some(mac(OTHER_HOST)));
        world.machines[holder].stall = u32::MAX;
        world.run(100);
        assert_eq!(world.claims, 0);
        world.has_other_host = false;
        world.run(12);
        assert_ne!(world.holder(), holder);
    });
}

#[test]
fn after_any_faults_one_of_the_fittest_holds_and_stays() {
    for_each_seed(|world, _| {
        world.loss = world.random.random_range(0.0..0.6);
        for _ in 0..40 {
            let index = world.pick();
            let World { random, machines, .. } = world;
            let machine = &mut machines[index];
            match random.random_range(0..6) {
                0 => *machine = Machine::boot(index),
                1 => machine.election = Election::new(mac(index), machine.lifetime > 0),
                2 => machine.segment = random.random_range(0..3),
                3 => machine.is_deaf = !machine.is_deaf,
                4 => machine.stall = random.random_range(0..2 * LIFE),
                _ => {
                    machine.fitness =
                        [Fitness::Unhealthy, Fitness::Drained, Fitness::Ready][random.random_range(0..3)]
                }
            }
            let ticks = random.random_range(0..25);
            world.run(ticks);
        }
        world.loss = 0.0;
        for machine in &mut world.machines {
            machine.segment = 0;
            machine.stall = 0;
            machine.is_deaf = false;
        }
        world.run(70);
        let settled = (world.holder(), world.claims);
        assert!(world.machines.iter().all(|it| it.fitness <= world.machines[settled.0].fitness));
        world.run(100);
        assert_eq!((world.holder(), world.claims), settled);
    });
}
