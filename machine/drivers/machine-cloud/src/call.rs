//! The context of one operation at a provider: its deadlines, retries, polling and cancellation.

use std::fmt::Display;
use std::time::{Duration, Instant};

use internet_client::refusal::{Attempts, Next, Verdict};
use machine_core::driver::{Cancel, DriverError, ErrorKind, Event, MachineDir, Observer, Session};
use machine_store::{Lock, Store};

use crate::error::NotHere;
use crate::{ApiError, ApiResult};

pub(crate) const CANCEL_INTERVAL: Duration = Duration::from_millis(100);
/// The retry that is reported to the user. Earlier ones are too common to mention.
const RETRY_TO_REPORT: u32 = 3;

/// Timeouts and intervals.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// The timeout of one request, counted from the last progress of its upload.
    pub request: Duration,
    /// The timeout for all attempts of one call together.
    pub call: Duration,
    /// The first delay between attempts.
    pub pause: Duration,
    /// The longest interval between two polls.
    pub poll: Duration,
    /// How long a new resource may be missing from lists.
    pub settle: Duration,
    /// How long a server may take to change its state.
    pub boot: Duration,
}

impl Timing {
    /// The values for real providers.
    pub const DEFAULT: Self = Self {
        request: Duration::from_secs(30),
        call: Duration::from_secs(180),
        pause: Duration::from_millis(500),
        poll: Duration::from_secs(3),
        settle: Duration::from_secs(20),
        boot: Duration::from_secs(300),
    };

    /// How long a server may take to shut down before it is powered off.
    #[must_use]
    pub fn shutdown(&self) -> Duration {
        self.call / 3
    }

    /// Returns the timeout for importing a disk image, which is also how long the image's upload may stall.
    #[must_use]
    pub fn import(&self) -> Duration {
        self.boot * 6
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The context of one operation.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The cancellation flag, which ends every wait.
    pub cancel: &'a Cancel,
    /// The receiver of progress reports, or `None` if progress is not displayed.
    pub observer: Option<&'a dyn Observer>,
    /// The operation's timeouts.
    pub timing: Timing,
}

impl<'a> Call<'a> {
    /// Creates the context for a call of a driver.
    #[must_use]
    pub fn of(session: &Session<'a>, timing: Timing) -> Self {
        Self { cancel: session.cancel, observer: Some(session.observer), timing }
    }

    /// Reports progress.
    pub fn step(&self, text: impl Into<String>) {
        if let Some(observer) = self.observer {
            observer.notice(Event::Step(text.into()));
        }
    }

    /// Reports a problem that does not end the operation.
    pub fn warn(&self, text: impl Into<String>) {
        if let Some(observer) = self.observer {
            observer.notice(Event::Warning(text.into()));
        }
    }

    /// Repeats an idempotent request while the provider is busy or its response is lost.
    pub fn retry<T>(&self, request: impl FnMut() -> ApiResult<T>) -> ApiResult<T> {
        self.retry_sorted(request, ApiError::sort)
    }

    /// Like [`Self::retry`], for a client with its own errors. `sort` returns an error's verdict and message.
    pub fn retry_sorted<T, E: From<DriverError>>(
        &self,
        mut request: impl FnMut() -> Result<T, E>,
        sort: fn(&E) -> (Verdict, &str),
    ) -> Result<T, E> {
        let mut attempts = Attempts::new(self.timing.pause, self.timing.call);
        let start = Instant::now();
        loop {
            let result = request();
            let Err(error) = &result else { return result };
            let (verdict, message) = sort(error);
            let Next::Retry(pause) = attempts.next(verdict, start.elapsed(), rand::random()) else {
                return result;
            };
            if attempts.retries() == RETRY_TO_REPORT {
                self.step(format!("retrying: {message}"));
            }
            self.sleep(pause)?;
        }
    }

    /// Requests a server in each location in turn, until one does not answer [`crate::Response::not_here`]. The caller
    /// must leave out locations that cost more than the first.
    ///
    /// `what` names the server in messages, as in "a `cx23` server". If all locations refuse, `advice` supplies the hint.
    pub fn try_locations<L: Display, T>(
        &self,
        what: &str,
        locations: &[L],
        mut request: impl FnMut(&L) -> ApiResult<T>,
        advice: impl FnOnce() -> String,
    ) -> ApiResult<T> {
        let mut evidence = Vec::new();
        for (index, location) in locations.iter().enumerate() {
            let result = request(location);
            let Some(reason) = result.as_ref().err().and_then(NotHere::of) else { return result };
            if let Some(next) = locations.get(index + 1) {
                self.warn(format!("{location} refused {what}, so {next} is tried: {reason}"));
            }
            evidence.push(format!("{location}: {reason}"));
        }
        let names: Vec<String> = locations.iter().map(L::to_string).collect();
        let error = DriverError::failed(format!("{what} is not available in {}", names.join(", ")));
        Err(DriverError { evidence, ..error.hint(advice()) }.into())
    }

    /// Polls at least once, until there is a value or `limit` has passed.
    pub fn poll<T>(
        &self,
        limit: Duration,
        mut query: impl FnMut() -> ApiResult<Option<T>>,
    ) -> ApiResult<Option<T>> {
        let start = Instant::now();
        let mut interval = self.timing.poll / 8;
        loop {
            let is_last = start.elapsed() >= limit;
            match query()? {
                None if !is_last => self.sleep(interval)?,
                value => return Ok(value),
            }
            interval = (interval * 2).min(self.timing.poll);
        }
    }

    /// Polls `query` for up to [`Timing::boot`]. In the timeout message, `what` follows "waiting for".
    pub fn wait_for<T>(&self, what: &str, query: impl FnMut() -> ApiResult<Option<T>>) -> ApiResult<T> {
        self.poll(self.timing.boot, query)?.ok_or_else(|| {
            let message = format!("timed out after {} s waiting for {what}", self.timing.boot.as_secs());
            DriverError::new(ErrorKind::TimedOut, message).hint("look at the provider's console").into()
        })
    }

    /// Takes the store's lock for importing disk images. Only one `create` can import at a time, so each image is
    /// imported once.
    pub fn lock_imports(&self, machine: &MachineDir) -> Result<Lock, DriverError> {
        let lock = Store::at(&machine.store)
            .and_then(|store| store.lock_disk_images(self.timing.import(), &|| self.cancel.is_cancelled()));
        self.cancel.check()?;
        lock.map_err(|error| DriverError::failed("could not import the disk image").source(error))
    }

    fn sleep(&self, delay: Duration) -> Result<(), DriverError> {
        let start = Instant::now();
        while let Some(left) = delay.checked_sub(start.elapsed()) {
            self.cancel.check()?;
            std::thread::sleep(left.min(CANCEL_INTERVAL));
        }
        Ok(())
    }
}
