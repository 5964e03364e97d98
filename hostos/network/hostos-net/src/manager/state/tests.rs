//! Tests of the state machine, with a simulated clock and a function in place of the DHCP server.

use dhcp_packet::{MessageType, Packet, option};

use super::*;
use crate::ra::Name;

type Server<'a> = &'a dyn Fn(&Packet) -> Option<Packet>;

const SILENT: Server<'_> = &|_| None;

/// Returns a mock DHCP server that grants `10.0.N.9`, where `N` is `network`. It ignores requests for other addresses.
fn server(network: u8, seconds: u32) -> impl Fn(&Packet) -> Option<Packet> {
    move |request| {
        let address = Ipv4Addr::new(10, 0, network, 9);
        let requested = request.address(option::REQUESTED_ADDRESS).unwrap_or(request.client_address);
        let kind = match request.kind {
            MessageType::Discover => MessageType::Offer,
            _ if requested == address => MessageType::Ack,
            _ => return None,
        };
        let mut reply = request.reply(kind, [10, 0, network, 1].into());
        reply.your_address = address;
        reply.add(option::ROUTER, &[10, 0, network, 1]);
        reply.add(option::LEASE_TIME, &seconds.to_be_bytes());
        Some(reply)
    }
}

struct World {
    state: LinkState,
    now: Instant,
    status: Status,
    kernel: Vec<Setting>,
    refuses_routes: bool,
    requests: Vec<Packet>,
    steps: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            state: LinkState::new(NetworkFile::automatic(), false, None, None, seed, now),
            now,
            status: Status { is_up: true, has_carrier: true, mac: vec![2; 6], ..Status::default() },
            kernel: Vec::new(),
            refuses_routes: false,
            requests: Vec::new(),
            steps: 0,
        }
    }

    fn run(&mut self, seconds: u64, server: Server<'_>) {
        let end = self.now + Duration::from_secs(seconds);
        self.steps = 0;
        self.step(Input::Status(self.status.clone()), server);
        while let Some(deadline) = self.state.deadline().filter(|deadline| *deadline <= end) {
            assert!(deadline > self.now, "the task would spin: {:?}", self.state);
            self.now = deadline;
            self.step(Input::Tick, server);
        }
        self.now = end;
    }

    fn step(&mut self, input: Input, server: Server<'_>) {
        self.steps += 1;
        let mut reply = None;
        for action in self.state.step(input, self.now) {
            match action {
                Action::Add(route @ Setting::LeasedRoute(_)) if self.refuses_routes => {
                    self.state.refuse(route, self.now)
                }
                Action::Add(setting) if !self.kernel.contains(&setting) => self.kernel.push(setting),
                Action::Remove(setting) => self.kernel.retain(|other| *other != setting),
                Action::Dhcp(Output::Send(request)) => {
                    assert!(self.status.has_carrier);
                    let request = Packet::decode(&request.packet).unwrap();
                    reply = server(&request);
                    self.requests.push(request);
                }
                _ => {}
            }
        }
        if let Some(reply) = reply {
            self.step(Input::Dhcp(reply.encode()), server);
        }
    }

    fn addresses(&self) -> Vec<String> {
        self.kernel.iter().filter_map(Setting::address).map(|it| it.to_string()).collect()
    }
}

#[test]
fn a_lease_takes_no_pause_and_then_the_link_sleeps() {
    let mut world = World::new(0);
    world.run(0, &server(1, 86_400));
    assert_eq!(world.addresses(), ["10.0.1.9"]);
    assert_eq!(world.requests[0].option(option::CLIENT_ID), Some(&[1, 2, 2, 2, 2, 2, 2][..]));
    world.run(70, SILENT);
    world.run(43_000, SILENT);
    assert_eq!((world.steps, world.requests.len(), world.state.awaits_dhcp()), (1, 2, false));
}

#[test]
fn a_moved_cable_is_noticed_behind_a_switch_that_blocks_at_first() {
    let mut world = World::new(0);
    world.run(1, &server(1, 86_400));
    world.status.carrier_changes += 2;
    world.run(50, SILENT);
    assert_eq!(world.addresses(), ["10.0.1.9"]);
    world.run(8, &server(2, 86_400));
    assert_eq!(world.addresses(), ["10.0.2.9"]);
}

#[test]
fn a_lease_lasts_until_its_end_with_or_without_a_carrier() {
    for has_carrier in [true, false] {
        let mut world = World::new(0);
        world.run(0, &server(1, 600));
        world.status.has_carrier = has_carrier;
        world.run(599, SILENT);
        assert_eq!(world.addresses(), ["10.0.1.9"]);
        match world.kernel.last() {
            Some(Setting::LeasedRoute(_)) => assert!(has_carrier),
            Some(Setting::DoubtedRoute(_)) => assert!(!has_carrier),
            other => panic!("{other:?} is not the lease's route"),
        }
        world.run(1, SILENT);
        assert_eq!(world.kernel, []);
    }
}

fn refusing(request: &Packet) -> Option<Packet> {
    match request.kind {
        MessageType::Discover => server(1, 600)(request),
        _ => Some(request.reply(MessageType::Nak, [10, 0, 1, 1].into())),
    }
}

#[test]
fn no_answer_causes_a_flood() {
    for server in [SILENT, &refusing, &server(1, 0)] {
        let mut world = World::new(0);
        world.run(60, server);
        assert!((5..30).contains(&world.requests.len()), "{}", world.requests.len());
    }
}

#[test]
fn a_dhcp6_server_without_addresses_causes_no_flood() {
    let start = Instant::now();
    let mut client = dhcp6::client::Client::new(0, start);
    client.connect(&[2; 6], start);
    client.want(Wanted::Addresses, start);
    for _ in 0..5 {
        let now = client.deadline().unwrap();
        // The solicitation has a client identifier and an IA_NA without addresses. Turn it into an advertisement by
        // changing its type and adding a server identifier.
        let mut packet = client.poll(now).unwrap();
        packet[0] = dhcp6::message::Kind::Advertise as u8;
        packet.extend([0, 2, 0, 1, 7]);
        client.receive(&packet, now);
    }
    assert!(client.deadline().unwrap() > start + Duration::from_secs(27));
}

#[test]
fn a_refused_route_is_tried_again_but_not_for_ever() {
    for (seconds, settings) in [(5, 2), (100, 1)] {
        let mut world = World::new(0);
        world.refuses_routes = true;
        world.run(seconds, &server(1, 86_400));
        world.refuses_routes = false;
        world.run(1000, SILENT);
        assert_eq!(world.kernel.len(), settings);
    }
}

#[test]
fn stored_leases_are_read_with_and_without_a_search_list() {
    let mut world = World::new(0);
    world.run(0, &server(1, 600));
    let grant = world.state.grant().unwrap();
    assert_eq!(serde_json::from_slice::<Grant>(&serde_json::to_vec(&grant.lease).unwrap()).unwrap(), *grant);
    assert_eq!(
        serde_json::from_slice::<crate::Lease>(&serde_json::to_vec(grant).unwrap()).unwrap(),
        grant.lease
    );
}

#[test]
fn after_any_history_the_link_has_only_the_lease_of_its_network() {
    for seed in 0..100 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut world = World::new(seed);
        for _ in 0..20 {
            world.status.is_up = random.random_bool(0.8);
            world.status.has_carrier = world.status.is_up && random.random_bool(0.7);
            if !world.status.is_up {
                world.kernel.retain(|setting| setting.address().is_some());
            }
            world.refuses_routes = random.random_bool(0.1);
            let granting = server(random.random_range(1..4), random.random_range(0..200));
            world.run(random.random_range(0..60), [SILENT, &refusing, &granting][random.random_range(0..3)]);
            assert!(world.addresses().len() <= 1, "seed {seed}");
        }
        world.status = Status { carrier_changes: 2, ..World::new(0).status };
        world.refuses_routes = false;
        world.run(2, &server(3, 600));
        assert_eq!((world.addresses(), world.kernel.len()), (vec!["10.0.3.9".to_owned()], 2), "seed {seed}");
    }
}

#[test]
fn an_unconfirmed_lease_yields_until_its_server_answers() {
    let mut world = World::new(0);
    world.run(1, &server(1, 86_400));
    let confirmed = world.kernel.clone();
    world.status.carrier_changes += 2;
    world.run(1, SILENT);
    assert_eq!(world.kernel, confirmed);
    world.run(2, SILENT);
    assert!(matches!(
        world.kernel[..],
        [Setting::Address(_), Setting::DoubtedNetwork(_), Setting::DoubtedRoute(_)]
    ));
    world.run(10, &server(1, 86_400));
    assert_eq!(world.kernel, confirmed);
}

#[test]
fn each_advertised_name_has_its_own_lifetime() {
    let mut world = World::new(0);
    let mut hear = |pause, name, seconds| {
        world.run(pause, SILENT);
        let contents = Contents { names: vec![(name, Duration::from_secs(seconds))], routes: Vec::new() };
        world.step(Input::Advertisement(Advertisement::default(), contents), SILENT);
        let facts = &world.state.facts[&Source::Router];
        format!("{:?} {}", facts.dns, facts.domains.join(" "))
    };
    let server = |number| Name::Server(std::net::Ipv6Addr::from_bits(number));
    assert_eq!(hear(0, Name::Domain("lan".into()), 100), "[] lan");
    assert_eq!(hear(0, server(1), 600), "[::1] lan");
    assert_eq!(hear(0, server(2), 600), "[::1, ::2] lan");
    assert_eq!(hear(50, server(1), 600), "[::1, ::2] lan");
    assert_eq!(hear(0, server(2), 0), "[::1] lan");
    assert_eq!(hear(599, server(3), 9), "[::1, ::3] ");
    assert_eq!(hear(1, server(3), 9), "[::3] ");
}
