//! Shared code of the scale tests: a client that keeps writing during each step, and the results of the steps.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use kv_client::Client;
use serde_json::{Map, Value, json};

use crate::{AnyError, Figures, servers::Servers};

/// The timeout of each step.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1800);

/// The figures of each step by its name.
#[derive(Default)]
pub(crate) struct Steps {
    results: Map<String, Value>,
}

impl Steps {
    /// Runs `work` while `writer` puts one key after another. Records the duration of `work`, the results of the puts,
    /// and the memory of the largest member at the end.
    pub(crate) async fn run(
        &mut self,
        name: &str,
        servers: &Servers,
        writer: &Client,
        work: impl Future<Output = Result<(), AnyError>>,
    ) -> Result<(), AnyError> {
        let is_done = AtomicBool::new(false);
        let began = Instant::now();
        let writing = async {
            let mut times = Vec::new();
            let mut errors = 0;
            while !is_done.load(Ordering::Relaxed) {
                let started = Instant::now();
                if writer.put("beside", vec![b'v'; 256]).await.is_err() {
                    errors += 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                times.push(started.elapsed());
            }
            Figures::new(times, errors, began.elapsed())
        };
        let working = async {
            let outcome = tokio::time::timeout(TIMEOUT, work).await;
            is_done.store(true, Ordering::Relaxed);
            (outcome, began.elapsed())
        };
        let (puts, (outcome, took)) = tokio::join!(writing, working);
        outcome.unwrap_or_else(|late| Err(late.into())).map_err(|error| format!("{name}: {error}"))?;
        let figures = json!({
            "ms": took.as_millis() as u64,
            "puts": puts.done,
            "failed_puts": puts.errors,
            "slowest_put_ms": puts.max_ms.round(),
            "memory_mib": servers.memory().0.round(),
        });
        self.add(name, figures);
        Ok(())
    }

    /// Records a step's results and prints them at once, since a later step may fail.
    pub(crate) fn add(&mut self, name: &str, figures: Value) {
        eprintln!("{name}: {figures}");
        self.results.insert(name.to_owned(), figures);
    }

    pub(crate) fn into_json(self) -> Value {
        self.results.into()
    }
}
