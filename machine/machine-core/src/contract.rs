//! The conformance suite for drivers. Tests and `rmachine driver check` run it against a real machine or a mock.

use std::fs;
use std::time::{Duration, Instant};

use machine_types::State;

use crate::driver::{Cancel, Driver, DriverError, ErrorKind, Event, MachineDir, Observer, Session};

const STATE_TIMEOUT: Duration = Duration::from_secs(30);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The driver under test.
pub struct Subject<'a> {
    /// Where the machine is stored; the directory exists.
    pub place: &'a MachineDir,
    /// Builds the driver of a new machine. Called once.
    pub new: &'a dyn Fn() -> Box<dyn Driver>,
    /// Builds the driver from what `config.json` stores.
    pub load: &'a dyn Fn(serde_json::Value) -> Result<Box<dyn Driver>, DriverError>,
    /// The machine's Ignition config.
    pub ignition: &'a [u8],
    /// How long the machine may take to become ready.
    pub ready_limit: Duration,
}

type Outcome = Result<(), DriverError>;

/// The test cases. Each case continues with the machine that the previous one left.
const CASES: [(&str, fn(&mut Run<'_>) -> Outcome); 9] = [
    ("stored data loads unchanged", data_round_trips),
    ("check creates nothing", check_creates_nothing),
    ("create is idempotent", create),
    ("start is idempotent", start),
    ("the machine becomes ready and has an address", becomes_ready),
    ("stop is idempotent, from another process too", stop),
    ("kill is idempotent", kill),
    ("a wait can be cancelled", cancel),
    ("remove is idempotent", remove),
];

/// Runs the suite and panics at the first failure.
pub fn check(subject: &Subject<'_>) {
    struct Print;
    impl Observer for Print {
        fn notice(&self, event: Event) {
            println!("{event:?}");
        }
    }
    if let Err(error) = run(subject, &Print, &Cancel::default()) {
        panic!("{error:?}");
    }
}

/// Runs the suite and reports each case as a step. The machine is removed after a failure too.
///
/// # Errors
/// The first case that failed.
pub fn run(subject: &Subject<'_>, observer: &dyn Observer, cancel: &Cancel) -> Result<(), DriverError> {
    let session = Session { place: subject.place, observer, cancel, ready_limit: subject.ready_limit };
    let mut run = Run { subject, session, driver: (subject.new)() };
    for (name, case) in CASES {
        match case(&mut run) {
            Ok(()) => observer.notice(Event::Step(format!("ok: {name}"))),
            // Drivers of existing hosts have no power switch.
            Err(error) if error.kind == ErrorKind::Unsupported && run.expect(&[State::Running]).is_ok() => {
                observer.notice(Event::Step(format!("not supported: {name}")));
            }
            Err(error) => {
                if let Err(left) = run.driver.remove(&Session { cancel: &Cancel::default(), ..run.session }) {
                    observer.notice(Event::Warning(format!("the machine was not removed: {left}")));
                }
                return Err(DriverError { message: format!("check \"{name}\" failed: {error}"), ..error });
            }
        }
    }
    Ok(())
}

struct Run<'a> {
    subject: &'a Subject<'a>,
    session: Session<'a>,
    driver: Box<dyn Driver>,
}

impl Run<'_> {
    fn expect(&self, states: &[State]) -> Outcome {
        let state = self.driver.state(self.subject.place, STATE_TIMEOUT)?;
        require(states.contains(&state), &format!("the state is {state} instead of {}", states[0]))
    }

    fn twice(&mut self, call: fn(&mut dyn Driver, &Session<'_>) -> Outcome, states: &[State]) -> Outcome {
        (0..2).try_for_each(|_| {
            call(self.driver.as_mut(), &self.session)?;
            self.expect(states)
        })
    }
}

fn require(condition: bool, otherwise: &str) -> Outcome {
    if condition { Ok(()) } else { Err(DriverError::failed(otherwise)) }
}

fn data_round_trips(run: &mut Run<'_>) -> Outcome {
    let data = run.driver.data();
    let loaded = (run.subject.load)(data.clone())?;
    require(loaded.data() == data && loaded.name() == run.driver.name(), "the loaded driver differs")?;
    require((run.subject.load)(serde_json::json!(["no", "machine"])).is_err(), "invalid data is accepted")
}

fn check_creates_nothing(run: &mut Run<'_>) -> Outcome {
    let dir = &run.subject.place.dir;
    let files = || fs::read_dir(dir).map(Iterator::count).ok();
    let before = files();
    run.driver.check(&run.session)?;
    require(files() == before, "it wrote to the machine's directory")
}

fn create(run: &mut Run<'_>) -> Outcome {
    run.driver.create(&run.session, run.subject.ignition)?;
    let first = run.driver.data();
    run.driver.create(&run.session, run.subject.ignition)?;
    require(run.driver.data() == first, "the second call created a different machine")?;
    run.expect(&[State::Stopped, State::Starting, State::Running])
}

fn start(run: &mut Run<'_>) -> Outcome {
    run.twice(|driver, session| driver.start(session), &[State::Running, State::Starting])
}

fn becomes_ready(run: &mut Run<'_>) -> Outcome {
    let driver = &mut run.driver;
    driver.wait_ready(&run.session)?;
    require(driver.engine_url().is_some() && driver.address().is_some(), "it has no address")?;
    require(driver.has_own_engine() || driver.ssh().is_some(), "it has no ssh server")?;
    run.expect(&[State::Running])
}

fn stop(run: &mut Run<'_>) -> Outcome {
    run.driver = (run.subject.load)(run.driver.data())?;
    run.expect(&[State::Running])?;
    run.twice(|driver, session| driver.stop(session), &[State::Stopped])
}

fn kill(run: &mut Run<'_>) -> Outcome {
    run.driver.start(&run.session)?;
    run.twice(|driver, session| driver.kill(session), &[State::Stopped])
}

fn cancel(run: &mut Run<'_>) -> Outcome {
    run.driver.start(&run.session)?;
    let cancel = Cancel::default();
    cancel.cancel();
    let start = Instant::now();
    let result = run.driver.wait_ready(&Session { cancel: &cancel, ..run.session });
    require(result.is_err_and(|error| error.kind == ErrorKind::Cancelled), "the wait was not cancelled")?;
    require(start.elapsed() < CANCEL_TIMEOUT, "the wait ended late")
}

fn remove(run: &mut Run<'_>) -> Outcome {
    // A host that the driver cannot power off is only forgotten, and keeps running.
    let state = match run.driver.kill(&run.session) {
        Err(error) if error.kind == ErrorKind::Unsupported => State::Running,
        killed => killed.and_then(|()| run.driver.start(&run.session)).map(|()| State::Stopped)?,
    };
    run.twice(|driver, session| driver.remove(session), &[state])
}
