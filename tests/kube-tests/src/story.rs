//! Runs steps, several at a time, and collects their failures so that one run shows them all.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

/// The steps that work on any cluster of two nodes or more, and do not disturb each other. The slowest steps come
/// first.
pub const EVERYDAY: &[&str] = &[
    "eviction", "metrics", "policies", "helm", "rollout", "services", "volumes", "streams", "probes", "dns",
    "jobs", "mounts", "limits", "balancer", "docker", "secrets",
];

/// Runs test steps against one cluster, and collects their failures.
pub struct Story<'a> {
    steps: PathBuf,
    workstation: Box<dyn Fn(&Path) -> Command + Sync + 'a>,
    failures: Mutex<Vec<String>>,
}

impl<'a> Story<'a> {
    /// Copies the steps into `dir`. `workstation` must run a program in the environment described at the top of
    /// `steps/functions.sh`.
    pub fn new(dir: &Path, workstation: impl Fn(&Path) -> Command + Sync + 'a) -> Self {
        crate::copy("steps", dir);
        Self { steps: dir.join("steps"), workstation: Box::new(workstation), failures: Mutex::default() }
    }

    /// Runs these steps, at most `at_once` at a time, and returns whether the story has no failure so far.
    pub fn run(&self, names: &[&str], at_once: usize) -> bool {
        let queue = Mutex::new(names.iter());
        let next = || queue.lock().expect("no step panics").next();
        std::thread::scope(|scope| {
            for _ in 0..at_once.min(names.len()) {
                scope.spawn(|| std::iter::from_fn(next).for_each(|name| self.step(name)));
            }
        });
        self.failures.lock().expect("no step panics").is_empty()
    }

    fn step(&self, name: &str) {
        let began = Instant::now();
        let output = (self.workstation)(&self.steps.join("run")).arg(name).output().expect("bash starts");
        let passed = output.status.success();
        eprintln!("{name}: {} after {:.0?}", if passed { "passed" } else { "FAILED" }, began.elapsed());
        if !passed {
            let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let failure = format!("--- steps/{name}.sh: {}\n{said}", output.status);
            self.failures.lock().expect("no step panics").push(failure);
        }
    }

    /// Ends the story.
    ///
    /// # Panics
    /// A step has failed.
    pub fn finish(self) {
        let failures = self.failures.into_inner().expect("no step panics");
        assert!(failures.is_empty(), "{} steps failed\n{}", failures.len(), failures.join("\n"));
    }
}
