//! Tests that the engine handles any combination of concurrent requests.
//!
//! The test generates rounds of concurrent requests from a seed. The requests share a small set of names, and in some
//! rounds the engine is killed while it serves them. After each round, [`observe`] checks that nothing was allocated
//! twice or removed while in use, and [`model`] checks that some serial order explains the responses and the new state.
//! Nothing may be left behind after a seed's last round.
//!
//! A seed does not reproduce the engine's timing, so on a failure the test prints the whole round.

mod client;
mod model;
mod observe;
mod pairs;
mod requests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Barrier;
use std::time::Duration;
use std::{env, fs, thread};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::client::{Answer, Client};
use self::model::{Outcome, State, Step};
use self::requests::{Inputs, REPOSITORY, Request};
use crate::engine::{self, Engine};
use crate::killed::eventually;
use crate::registries::Registry;

const ROUNDS: usize = 12;
const AT_ONCE: usize = 8;

#[test]
fn random_requests_and_kills_fit_a_serial_order() {
    if let Err(reason) = engine::needs(&["busybox", "nsenter", "nft", "docker-registry"]) {
        return must_run::skip(&reason);
    }
    let number = |name, default: u64| env::var(name).map_or(default, |text| text.parse().expect(name));
    let mut engine = start_engine();
    let _registry = Registry::start(&engine, 5000, None);
    let inputs = prepare_images(&engine);
    let client = Client::of(&engine);
    client.remove_everything();
    let clean = observe::stored(&engine);
    let first = number("RACE_SEED", 0);
    for seed in first..first + number("RACE_SEEDS", 4) {
        println!("RACE_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        client.must("POST", &format!("/images/create?fromImage={REPOSITORY}&tag=a"));
        let mut state = observe::state(&engine).expect("the engine is empty");
        for _ in 0..ROUNDS {
            state = round(&mut engine, &inputs, &state, &mut random);
        }
        client.remove_everything();
        eventually("nothing is left", || observe::check_nothing_is_left(&engine, &clean));
    }
}

/// Starts an engine. Its data root is in memory unless `RACE_ON_DISK` is set, because each pull syncs the whole file
/// system, which is slow on a disk.
fn start_engine() -> Engine {
    let program: PathBuf = env::var_os("RACE_ENGINE").unwrap_or(env!("CARGO_BIN_EXE_engined").into()).into();
    let dir = tempfile::tempdir().expect("a directory");
    let place = if env::var_os("RACE_ON_DISK").is_some() { "root" } else { "exec/root" };
    let flag = format!("--data-root={}", dir.path().join(place).display());
    let engine = Engine::start_in(dir, &program, &[&flag], "{}").expect("the engine starts");
    // Keep the network records on a real disk, because their slow syncs give other requests time to interleave.
    let dir = engine.dir.path().display();
    engine.mounted(&format!("cd {dir} && cp -a {place}/network . && mount --bind network {place}/network"));
    engine.import_busybox().expect("busybox is imported");
    engine
}

/// Creates two images that share a layer on top of busybox, and stores both in the registry and as archives.
fn prepare_images(engine: &Engine) -> Inputs {
    let run = |line: &str| engine.must(&format!("cd {} && {line}", engine.dir.path().display()));
    let read = |name: &str| fs::read(engine.dir.path().join(name)).expect("it was written");
    run(
        "printf 'FROM busybox\\nCOPY Dockerfile /data/\\nLABEL step=2\\n' >Dockerfile && tar cf context Dockerfile",
    );
    let mut images = BTreeMap::new();
    for tag in ["a", "b"] {
        let name = format!("{REPOSITORY}:{tag}");
        let id = run(&format!("docker build -q --label tag={tag} -t {name} - <context"));
        run(&format!("docker push -q {name} && docker save -o saved {name}"));
        images.insert(tag.to_owned(), (id, read("saved")));
    }
    Inputs { images, context: read("context") }
}

fn round(engine: &mut Engine, inputs: &Inputs, before: &State, random: &mut StdRng) -> State {
    let requests = requests::choose(before, AT_ONCE, random);
    let kill_after = random.random_ratio(1, 8).then(|| Duration::from_micros(random.random_range(0..25_000)));
    let answers = send_at_once(engine, inputs, &requests, kill_after, random);
    let exchanges: Vec<(Request, Option<Answer>)> = requests.into_iter().zip(answers).collect();
    judge(engine, inputs, before, &exchanges, kill_after.is_some()).unwrap_or_else(|problem| {
        let lines =
            Vec::from_iter(exchanges.iter().map(|(request, answer)| format!("{request:?} -> {answer:?}")));
        let lines = lines.join("\n");
        let log = engine.log();
        panic!("{problem}\nbefore: {before:?}\nkilled after: {kill_after:?}\n{lines}\n--- engine\n{log}")
    })
}

fn send_at_once(
    engine: &mut Engine,
    inputs: &Inputs,
    requests: &[Request],
    kill_after: Option<Duration>,
    random: &mut StdRng,
) -> Vec<Option<Answer>> {
    let client = &Client::of(engine);
    let barrier = &Barrier::new(requests.len() + 1);
    // Some rounds are spread out, so that a short request meets each part of a long one.
    let spread = [1, 2_000, 10_000][random.random_range(0..3)];
    let answers = thread::scope(|scope| {
        let mut senders = Vec::new();
        for request in requests {
            let delay = Duration::from_micros(random.random_range(0..spread));
            senders.push(scope.spawn(move || {
                barrier.wait();
                thread::sleep(delay);
                request.send(client, inputs)
            }));
        }
        barrier.wait();
        if let Some(delay) = kill_after {
            thread::sleep(delay);
            engine.kill();
        }
        senders.into_iter().map(|sender| sender.join().expect("no panic")).collect()
    });
    if kill_after.is_some() {
        engine.start_again().expect("the engine starts again");
    }
    answers
}

/// Checks a round, and returns the resulting state.
fn judge(
    engine: &Engine,
    inputs: &Inputs,
    before: &State,
    exchanges: &[(Request, Option<Answer>)],
    was_killed: bool,
) -> Result<State, String> {
    let mut steps = requests::steps(exchanges, before, inputs)?;
    for (step, _) in steps.iter().filter(|(_, outcome)| *outcome == Outcome::Unknown) {
        if !was_killed {
            return Err(format!("{step:?} got no answer"));
        }
        // An unanswered stop may have sent its signal. Complete the stop, so that the state does not change while it is
        // observed.
        if let Step::Stop(key) = step {
            Client::of(engine).send("POST", &format!("/containers/{}/stop?t=0", before.ids[key]), &[]);
        }
    }
    if was_killed {
        // Ignore refused steps, because a refusal may be due to a reservation that was lost when the engine was killed.
        steps.retain(|(_, outcome)| *outcome != Outcome::Refused);
    }
    let after = observe::state(engine)?;
    model::check(before, &steps, &after).map_err(|problem| format!("{problem}\nafter: {after:?}"))?;
    Ok(after)
}
