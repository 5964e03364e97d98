//! Management controllers, which switch a computer on and off and choose where it boots from next.

mod address;
mod ipmi;
mod redfish;

use std::time::Duration;

pub(crate) use address::Address;
use address::Scheme;
use machine_cloud::{Call, Fingerprint, Timing};
use machine_core::driver::{Cancel, DriverError, ErrorKind};

use crate::wait::Deadline;

/// The timeout of one request, which is long because controllers are slow.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);
/// The longest time from an accepted request until the controller reports the new state.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug)]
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

/// The operations that both Redfish and IPMI support.
trait Protocol {
    fn is_on(&self) -> Result<bool, DriverError>;
    fn request(&self, action: Action) -> Result<(), DriverError>;
    fn set_next_boot(&self, device: BootDevice) -> Result<(), DriverError>;
}

/// The controller of one computer.
pub(crate) struct Controller<'a> {
    address: &'a Address,
    protocol: Box<dyn Protocol + 'a>,
    cancel: &'a Cancel,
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
        let timing = Timing { request: timeout, call: timeout / 3, ..Timing::DEFAULT };
        let call = Call { cancel, observer: None, timing };
        let protocol: Box<dyn Protocol> = match address.scheme {
            Scheme::Redfish => Box::new(redfish::Redfish::new(address, &password, fingerprint, call)?),
            Scheme::Ipmi => Box::new(ipmi::Ipmi { address, password, call }),
        };
        Ok(Self { address, protocol, cancel })
    }

    pub(crate) fn is_on(&self) -> Result<bool, DriverError> {
        self.protocol.is_on()
    }

    pub(crate) fn power_on(&self) -> Result<(), DriverError> {
        self.switch(true)
    }

    pub(crate) fn power_off(&self) -> Result<(), DriverError> {
        self.switch(false)
    }

    pub(crate) fn press_power_button(&self) -> Result<(), DriverError> {
        self.protocol.request(Action::Shutdown)
    }

    pub(crate) fn set_next_boot(&self, device: BootDevice) -> Result<(), DriverError> {
        self.protocol.set_next_boot(device)
    }

    /// Boots the computer once from `device`. Powers it off first, since some controllers refuse a boot device while
    /// the firmware runs.
    pub(crate) fn boot_once_from(&self, device: BootDevice) -> Result<(), DriverError> {
        self.power_off()?;
        self.set_next_boot(device)?;
        self.power_on()
    }

    fn switch(&self, on: bool) -> Result<(), DriverError> {
        // Controllers reject a request for the power state that the computer is already in.
        if self.is_on()? == on {
            return Ok(());
        }
        self.protocol.request(if on { Action::On } else { Action::Off })?;
        let deadline = Deadline::after(SWITCH_TIMEOUT, self.cancel);
        if deadline.until(|| Ok(self.is_on()? == on))? {
            return Ok(());
        }
        let state = if on { "on" } else { "off" };
        let message =
            format!("{} did not switch the power {state} within {} s", self.address, deadline.seconds());
        Err(DriverError::new(ErrorKind::TimedOut, message).hint("look at the controller's event log"))
    }
}
