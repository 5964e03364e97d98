//! Management controllers, which switch a computer on and off and choose where it boots from next.
//!
//! A [`Protocol`] makes one attempt at a request, in each of its forms. [`refusal`] sorts the answers, and
//! [`Controller`] repeats the attempts and restores the power after a failure.

mod address;
mod boot_override;
mod ipmi;
mod redfish;
mod refusal;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

pub(crate) use address::Address;
use address::Scheme;
use machine_cloud::{Call, Fingerprint, Http, Timing};
use machine_core::driver::{Cancel, DriverError, ErrorKind};
use refusal::{Attempt, retry};

/// The timeout of one request, which is long because controllers are slow.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a change is repeated while the controller answers "not yet".
const CHANGE_TIMEOUT: Duration = Duration::from_secs(70);
/// The longest time from an accepted request until the controller reports the new state.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(90);
/// The first pause between attempts. The longest is 32 times as long, so a change is repeated for at least a minute.
const FIRST_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    On,
    Off,
    /// A short press of the power button.
    Shutdown,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum BootDevice {
    Network,
    Cd,
    Disk,
}

impl fmt::Display for BootDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Network => "the network",
            Self::Cd => "a CD",
            Self::Disk => "a disk",
        })
    }
}

/// The operations that both Redfish and IPMI support.
trait Protocol {
    fn is_on(&self, call: &Call<'_>) -> Attempt<bool>;
    fn request(&self, call: &Call<'_>, action: Action) -> Attempt<()>;
    /// Fails if the controller says that it cannot boot from `device`. Changes nothing.
    fn check_boot_device(&self, call: &Call<'_>, device: BootDevice) -> Attempt<()>;
    fn set_next_boot(&self, call: &Call<'_>, device: BootDevice) -> Attempt<()>;
}

/// The controller of one computer.
pub(crate) struct Controller<'a> {
    address: &'a Address,
    protocol: Box<dyn Protocol + 'a>,
    /// Of its timing, `call` limits the attempts to read, `settle` the attempts to change, and `boot` the wait for a
    /// new power state.
    call: Call<'a>,
}

impl<'a> Controller<'a> {
    /// Creates a client without connecting. `timeout` applies to each request.
    pub(crate) fn new(
        address: &'a Address,
        password: String,
        fingerprint: Option<Fingerprint>,
        cancel: &'a Cancel,
        timeout: Duration,
    ) -> Result<Self, DriverError> {
        let timing = Timing {
            request: timeout,
            call: timeout / 3,
            pause: FIRST_PAUSE,
            poll: Duration::from_secs(1),
            settle: CHANGE_TIMEOUT,
            boot: SWITCH_TIMEOUT,
        };
        let protocol: Box<dyn Protocol> = match address.scheme {
            Scheme::Redfish => {
                let endpoint = format!("https://{}:{}", address.host, address.port);
                Box::new(redfish::Redfish::new(
                    address,
                    &password,
                    Http::new("Redfish", &endpoint, fingerprint)?,
                ))
            }
            Scheme::Ipmi => Box::new(ipmi::Ipmi::new(address, ipmi::Ipmitool { address, password })),
        };
        Ok(Self { address, protocol, call: Call { cancel, observer: None, timing } })
    }

    pub(crate) fn is_on(&self) -> Result<bool, DriverError> {
        self.read_power(&self.call)
    }

    pub(crate) fn power_on(&self) -> Result<(), DriverError> {
        self.switch(&self.call, true)
    }

    pub(crate) fn power_off(&self) -> Result<(), DriverError> {
        self.switch(&self.call, false)
    }

    pub(crate) fn press_power_button(&self) -> Result<(), DriverError> {
        self.request(&self.call, Action::Shutdown)
    }

    pub(crate) fn set_next_boot(&self, device: BootDevice) -> Result<(), DriverError> {
        retry(&for_change(&self.call), || self.protocol.set_next_boot(&self.call, device))
    }

    /// Boots the computer once from `device`. Powers it off first, since some controllers refuse a boot device while
    /// the firmware runs. After a failure or an interruption, a computer that was on is switched on again.
    pub(crate) fn boot_once_from(&self, device: BootDevice) -> Result<(), DriverError> {
        retry(&self.call, || self.protocol.check_boot_device(&self.call, device))?;
        let boot = || self.set_next_boot(device).and_then(|()| self.power_on());
        if !self.is_on()? {
            return boot();
        }
        self.call.cancel.check()?;
        // If the wait for "off" were interrupted, the computer would seem to be on, and lose its power afterwards.
        let uninterrupted = Call { cancel: &Cancel::default(), ..self.call };
        let Err(mut error) = self.switch(&uninterrupted, false).and_then(|()| boot()) else { return Ok(()) };
        if let Err(second) = self.switch(&uninterrupted, true) {
            error
                .evidence
                .push(format!("the computer may be off, and could not be switched on again: {second}"));
        }
        Err(error)
    }

    fn read_power(&self, call: &Call<'_>) -> Result<bool, DriverError> {
        retry(call, || self.protocol.is_on(call))
    }

    fn switch(&self, call: &Call<'_>, on: bool) -> Result<(), DriverError> {
        // Controllers reject a request for the power state that the computer is already in.
        if self.read_power(call)? == on {
            return Ok(());
        }
        self.request(call, if on { Action::On } else { Action::Off })?;
        let limit = call.timing.boot;
        if call.poll(limit, || Ok((self.read_power(call)? == on).then_some(())))?.is_some() {
            return Ok(());
        }
        let state = if on { "on" } else { "off" };
        let message =
            format!("{} did not switch the power {state} within {} s", self.address, limit.as_secs());
        Err(DriverError::new(ErrorKind::TimedOut, message).hint("look at the controller's event log"))
    }

    /// Requests an action. A refusal does not count if the computer is in the desired state: an earlier attempt may
    /// have worked although its response was lost.
    fn request(&self, call: &Call<'_>, action: Action) -> Result<(), DriverError> {
        let is_done = || self.protocol.is_on(call).is_ok_and(|is_on| is_on == (action == Action::On));
        retry(&for_change(call), || match self.protocol.request(call, action) {
            Err(_) if is_done() => Ok(()),
            result => result,
        })
    }
}

fn for_change<'a>(call: &Call<'a>) -> Call<'a> {
    Call { timing: Timing { call: call.timing.settle, ..call.timing }, ..*call }
}
