//! Parses systemd's `system.conf`. Only the settings of the hardware watchdog take effect on a machine.

use std::io;
use std::time::Duration;

use unit_file::{Assignment, TimeSpan, UnitFile, parse_span};

use crate::{Files, Problem};

const PATH: &str = "/etc/systemd/system.conf";
const DROP_INS: &str = "/etc/systemd/system.conf.d/*.conf";

/// When the watchdog resets a machine that hangs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Watchdog {
    /// The watchdog is disabled.
    #[default]
    Off,
    /// The watchdog uses the device's own timeout.
    DeviceDefault,
    /// The watchdog uses this timeout.
    After(Duration),
}

/// The settings of `system.conf` and its drop-ins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The value of `RuntimeWatchdogSec=`.
    pub watchdog: Watchdog,
    /// The value of `WatchdogDevice=`.
    pub watchdog_device: Option<String>,
    /// The lines that have no effect.
    pub problems: Vec<Problem>,
}

impl Config {
    /// Reads the files at their usual paths.
    pub fn read(files: &dyn Files) -> Self {
        let mut config = Self::default();
        let mut paths = vec![PATH.to_owned()];
        match files.matching(DROP_INS) {
            Ok(drop_ins) => paths.extend(drop_ins),
            Err(error) => config.problems.push(Problem::new(DROP_INS, 0, error.to_string())),
        }
        for path in paths {
            match files.read(&path).and_then(|text| UnitFile::parse(&text).map_err(io::Error::other)) {
                Ok(file) => config.add(&path, &file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    config.problems.push(Problem::new(&path, 0, format!("cannot read it: {error}")))
                }
            }
        }
        config
    }

    fn add(&mut self, path: &str, file: &UnitFile) {
        self.problems.extend(file.problems.iter().map(|it| Problem::new(path, it.line, &it.message)));
        for assignment in &file.assignments {
            if let Err(reason) = self.set(assignment) {
                let message = format!("{}= has no effect: {reason}", assignment.key);
                self.problems.push(Problem::new(path, assignment.line, message));
            }
        }
    }

    fn set(&mut self, Assignment { section, key, value, .. }: &Assignment) -> Result<(), &'static str> {
        match (key.as_str(), value.as_str()) {
            _ if section != "Manager" => return Err("it is not in the section [Manager]"),
            ("RuntimeWatchdogSec", "" | "off") => self.watchdog = Watchdog::Off,
            ("RuntimeWatchdogSec", "default") => self.watchdog = Watchdog::DeviceDefault,
            ("RuntimeWatchdogSec", span) => {
                self.watchdog =
                    match parse_span(span, Duration::from_secs(1)).ok_or("its value is not a valid time")? {
                        TimeSpan::Finite(Duration::ZERO) => Watchdog::Off,
                        TimeSpan::Finite(timeout) => Watchdog::After(timeout),
                        TimeSpan::Infinite => Watchdog::DeviceDefault,
                    };
            }
            ("WatchdogDevice", "") => self.watchdog_device = None,
            ("WatchdogDevice", path) if path.starts_with("/dev/") => {
                self.watchdog_device = Some(value.clone())
            }
            ("WatchdogDevice", _) => return Err("its value is not a path below /dev"),
            _ if key.contains("Watchdog") => {
                return Err("only RuntimeWatchdogSec= and WatchdogDevice= are supported");
            }
            _ => return Err("there are no global defaults; put the setting into units or drop-ins"),
        }
        Ok(())
    }
}

#[test]
fn the_last_valid_value_counts_and_other_lines_are_named() {
    let read = |lines: &str| {
        let drop_in = format!("[Manager]\n{lines}");
        let main = (PATH, "[Manager]\nRuntimeWatchdogSec=1min");
        Config::read(&crate::files::of(&[main, ("/etc/systemd/system.conf.d/a.conf", &drop_in)]))
    };
    assert_eq!(read("RuntimeWatchdogSec=0").watchdog, Watchdog::Off);
    assert_eq!(read("RuntimeWatchdogSec=default").watchdog, Watchdog::DeviceDefault);
    let config = read("RuntimeWatchdogSec=soon\nWatchdogDevice=/dev/watchdog1\nDefaultTasksMax=1");
    assert_eq!(config.watchdog, Watchdog::After(Duration::from_secs(60)));
    assert_eq!(config.watchdog_device.as_deref(), Some("/dev/watchdog1"));
    assert_eq!(Vec::from_iter(config.problems.iter().map(|it| it.line)), [2, 4]);
}
