//! Progress output for slow operations. It goes to stderr, unless [`follow_docker_machine`] redirects it.

use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use machine_core::driver::{Event, Observer};
use machine_types::MachineName;

static USES_STDOUT: AtomicBool = AtomicBool::new(false);

/// Sends progress to stdout if the program runs under the name `docker-machine`. The original docker-machine uses
/// stdout too, and GitLab Runner would log each line of stderr as an error. Call this only in commands that print no
/// data.
pub fn follow_docker_machine() {
    USES_STDOUT.store(crate::context::is_docker_machine(std::env::args_os().next()), Ordering::Relaxed);
}

/// Prints a line of progress.
pub fn report(line: &str) {
    if USES_STDOUT.load(Ordering::Relaxed) {
        // A closed stdout must not interrupt the work.
        let _ = writeln!(std::io::stdout(), "{line}");
    } else {
        eprintln!("{line}");
    }
}

/// Prints events with the machine's name and the elapsed time.
pub struct Printer {
    name: MachineName,
    start: Instant,
}

impl Printer {
    pub fn new(name: &MachineName) -> Self {
        Self { name: name.clone(), start: Instant::now() }
    }

    pub fn step(&self, text: &str) {
        let line = format!("({}) {:6.2} s  {text}", self.name, self.start.elapsed().as_secs_f64());
        if text.starts_with("warning:") { eprintln!("{line}") } else { report(&line) }
    }
}

impl Observer for Printer {
    fn notice(&self, event: Event) {
        match event {
            Event::Step(text) => self.step(&text),
            Event::Stage { stage, uptime_ms, detail } => {
                let stage = format!("{stage:?}").to_lowercase();
                let detail = if detail.is_empty() { String::new() } else { format!("  {detail}") };
                self.step(&format!("  {stage:<9} {:6.2} s{detail}", uptime_ms as f64 / 1000.0));
            }
            Event::Warning(text) => self.step(&format!("warning: {text}")),
        }
    }
}

/// An observer that discards events, for commands that print no progress.
pub struct Silent;

impl Observer for Silent {
    fn notice(&self, _event: Event) {}
}
