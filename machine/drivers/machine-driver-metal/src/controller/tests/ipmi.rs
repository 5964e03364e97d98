//! A stand-in for ipmitool and its controller. The system test `computers::controllers` runs the real program.

use std::cell::{Cell, RefCell};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Output};

use machine_cloud::Call;
use machine_core::driver::{Cancel, DriverError};

use crate::controller::ipmi::{Ipmi, Tool};
use crate::controller::{Address, Controller};

/// Takes the cipher suite and the command, and returns the error output if the command fails.
type Habit = Box<dyn FnMut(Option<u8>, &str) -> Option<&'static str>>;

pub(super) struct IpmiMock {
    habit: RefCell<Habit>,
    pub(super) manufacturer: u32,
    is_on: Cell<bool>,
    /// The boot device as it was requested, or `none`.
    pub(super) device: RefCell<String>,
    /// The boot device at each power-on.
    pub(super) boots: RefCell<Vec<String>>,
    pub(super) commands: RefCell<Vec<String>>,
}

impl IpmiMock {
    /// Creates the controller of a computer that is on.
    pub(super) fn new(habit: impl FnMut(Option<u8>, &str) -> Option<&'static str> + 'static) -> Self {
        Self {
            habit: RefCell::new(Box::new(habit)),
            manufacturer: 674,
            is_on: Cell::new(true),
            device: RefCell::new("none".into()),
            boots: RefCell::default(),
            commands: RefCell::default(),
        }
    }

    /// Runs `work` with a client whose address ends in `query`.
    pub(super) fn run<T>(&self, query: &str, work: impl FnOnce(&Controller<'_>) -> T) -> T {
        let address = Address::try_from(format!("ipmi://root@controller{query}")).unwrap();
        work(&super::controller(&address, Ipmi::new(&address, self), &Cancel::default()))
    }

    fn answer(&self, words: &str) -> String {
        if let Some(device) = words.strip_prefix("chassis bootdev ") {
            self.device.replace(device.to_owned());
            return format!("Set Boot Device to {device}\n");
        }
        if let Some(flags) = words.strip_prefix("raw 0x00 0x08 0x05 ") {
            self.device.replace(flags.to_owned());
            return "\n".into();
        }
        match words {
            "chassis power status" => {
                format!("Chassis Power is {}\n", if self.is_on.get() { "on" } else { "off" })
            }
            "chassis power off" => {
                self.is_on.set(false);
                "Chassis Power Control: Down/Off\n".into()
            }
            "chassis power on" => {
                self.is_on.set(true);
                self.boots.borrow_mut().push(self.device.replace("none".into()));
                "Chassis Power Control: Up/On\n".into()
            }
            "mc info" => {
                format!("Manufacturer ID           : {}\nManufacturer Name         : x\n", self.manufacturer)
            }
            "raw 0x00 0x08 0x03 0x08" => "\n".into(),
            _ => panic!("unknown command `{words}`"),
        }
    }
}

impl Tool for &IpmiMock {
    fn run(&self, _call: &Call<'_>, cipher: Option<u8>, words: &str) -> Result<Output, DriverError> {
        self.commands.borrow_mut().push(words.to_owned());
        Ok(match self.habit.borrow_mut()(cipher, words) {
            Some(errors) => {
                Output { status: ExitStatus::from_raw(1 << 8), stdout: Vec::new(), stderr: errors.into() }
            }
            None => Output {
                status: ExitStatus::default(),
                stdout: self.answer(words).into(),
                stderr: Vec::new(),
            },
        })
    }
}
