//! The machine's consoles: its screen, and the serial ports that `console=` names on the kernel command line.
//!
//! `/dev/console` is only one of them, so messages are written to each. A console that is missing or stopped never
//! holds up or fails the writer.
#![allow(unsafe_code, reason = "a speed is set by ioctl, which nix has no wrapper for")]

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::termios::{self, BaudRate, ControlFlags, InputFlags, LocalFlags, OutputFlags, SetArg};

const SCREEN: &str = "tty1";

/// How long a screen shows why a boot failed.
const READING_TIME: Duration = Duration::from_secs(60);

static CONSOLES: LazyLock<Vec<Console>> =
    LazyLock::new(|| choose(&fs::read_to_string("/proc/cmdline").unwrap_or_default(), has_screen()));

/// A screen or serial console.
#[derive(Debug, PartialEq, Eq)]
pub struct Console {
    name: String,
    /// The baud rate, if the console is a serial port.
    speed: Option<BaudRate>,
}

/// The consoles of this machine. A serial port may turn out not to exist.
#[must_use]
pub fn all() -> &'static [Console] {
    &CONSOLES
}

/// Shows a line on every console. In a process other than PID 1, writes the line to standard error instead.
pub fn say(line: &str) {
    if std::process::id() != 1 || !say_below(Path::new("/"), line) {
        let _ = writeln!(io::stderr(), "{line}");
    }
}

/// Shows a line on the consoles whose devices are below `root`, and returns whether any could be opened.
#[must_use]
pub fn say_below(root: &Path, line: &str) -> bool {
    // A terminal refuses a non-blocking writer while another one writes.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    // Opened each time, because the end of a login invalidates all descriptors of its terminal.
    let opened = all().iter().filter_map(|console| open(&root.join("dev").join(&console.name)).ok());
    let mut any = false;
    for mut terminal in opened {
        let _ = terminal.write_all(format!("{line}\n").as_bytes());
        any = true;
    }
    any
}

/// Pauses before a failed boot powers off, so that the user can read the screen before it goes dark.
pub fn leave_time_to_read() {
    if all().iter().any(Console::is_screen) {
        say(&format!("rmachine: powering off in {} seconds", READING_TIME.as_secs()));
        std::thread::sleep(READING_TIME);
    }
}

/// Opens a terminal without blocking, and without making it the controlling terminal.
pub fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).write(true).custom_flags(libc::O_NOCTTY | libc::O_NONBLOCK).open(path)
}

/// Makes a terminal read and echo whole lines, regardless of the mode that the previous program left it in.
pub fn reset(terminal: &File, speed: Option<BaudRate>) -> io::Result<()> {
    let mut modes = termios::tcgetattr(terminal)?;
    modes.input_flags = InputFlags::ICRNL | InputFlags::IUTF8;
    modes.output_flags = OutputFlags::OPOST | OutputFlags::ONLCR;
    modes.control_flags |= ControlFlags::CREAD | ControlFlags::CLOCAL;
    modes.local_flags = LocalFlags::ICANON
        | LocalFlags::ISIG
        | LocalFlags::IEXTEN
        | LocalFlags::ECHO
        | LocalFlags::ECHOE
        | LocalFlags::ECHOK
        | LocalFlags::ECHOKE
        | LocalFlags::ECHOCTL;
    termios::tcsetattr(terminal, SetArg::TCSANOW, &modes)?;
    if let Some(speed) = speed {
        set_speed(terminal, speed)?;
    }
    Ok(())
}

/// Sets the terminal's input and output speed. `cfsetspeed` is avoided because a `BaudRate` is the kernel's code for a
/// speed, which glibc 2.42 and newer would interpret as a number of baud.
fn set_speed(terminal: &File, speed: BaudRate) -> io::Result<()> {
    let mut modes = kernel_modes(terminal)?;
    modes.c_cflag &= !(libc::CBAUD | libc::CIBAUD);
    modes.c_cflag |= speed as libc::tcflag_t;
    // SAFETY: the descriptor is open, and the request reads one `termios2`.
    Errno::result(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TCSETS2, &raw const modes) })?;
    Ok(())
}

fn kernel_modes(terminal: &File) -> io::Result<libc::termios2> {
    // SAFETY: the structure consists of integers.
    let mut modes: libc::termios2 = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open, and the request writes one `termios2`.
    Errno::result(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TCGETS2, &raw mut modes) })?;
    Ok(modes)
}

/// The speed that `text` begins with, as in `115200n8`.
#[must_use]
pub fn speed(text: &str) -> Option<BaudRate> {
    match text.split(|c: char| !c.is_ascii_digit()).next()? {
        "9600" => Some(BaudRate::B9600),
        "19200" => Some(BaudRate::B19200),
        "38400" => Some(BaudRate::B38400),
        "57600" => Some(BaudRate::B57600),
        "115200" => Some(BaudRate::B115200),
        _ => None,
    }
}

impl Console {
    /// Returns the console's name below /dev.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the console is a screen rather than a serial port.
    #[must_use]
    pub fn is_screen(&self) -> bool {
        self.name == SCREEN
    }

    /// Opens and resets the console. Fails for a serial port that the machine does not have.
    pub fn prepare(&self) -> io::Result<File> {
        let terminal = open(&Path::new("/dev").join(&self.name))?;
        reset(&terminal, self.speed)?;
        Ok(terminal)
    }
}

fn choose(command_line: &str, has_screen: bool) -> Vec<Console> {
    let mut consoles: Vec<Console> = Vec::new();
    for value in command_line.split_whitespace().filter_map(|word| word.strip_prefix("console=")) {
        // A console without options gets the speed that the boot loader uses.
        let (name, options) = value.split_once(',').unwrap_or((value, "115200"));
        if ["ttyS", "ttyAMA", "hvc"].iter().any(|kind| name.starts_with(kind)) {
            consoles.retain(|console| console.name != name);
            consoles.push(Console { name: name.to_owned(), speed: speed(options) });
        }
    }
    consoles.extend(has_screen.then(|| Console { name: SCREEN.to_owned(), speed: None }));
    consoles
}

/// Returns whether the machine has a screen. The kernel has virtual terminals even without one.
fn has_screen() -> bool {
    let is_display = |device: fs::DirEntry| {
        fs::read_to_string(device.path().join("class")).is_ok_and(|class| class.starts_with("0x03"))
    };
    Path::new("/sys/class/graphics/fb0").exists()
        || fs::read_dir("/sys/bus/pci/devices").into_iter().flatten().flatten().any(is_display)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_sets_the_given_speed_and_otherwise_keeps_it() {
        let terminal = open(Path::new("/dev/ptmx")).unwrap();
        for (options, baud) in [("115200n8", 115_200), ("9600", 9600), ("", 9600)] {
            reset(&terminal, speed(options)).unwrap();
            let modes = kernel_modes(&terminal).unwrap();
            assert_eq!([modes.c_ispeed, modes.c_ospeed], [baud; 2], "{options}");
        }
    }

    #[test]
    fn each_port_counts_once_with_its_last_speed() {
        let line = "console=tty0 console=ttyS0 quiet console=ttyS1 console=ttyS0,9600n8 console=null";
        let chosen = choose(line, true);
        let found: Vec<_> = chosen.iter().map(|console| (console.name(), console.speed)).collect();
        assert_eq!(
            found,
            [("ttyS1", Some(BaudRate::B115200)), ("ttyS0", Some(BaudRate::B9600)), ("tty1", None)]
        );
        assert_eq!(choose("console=tty0", false), []);
        assert_eq!(choose("console=tty0 console=ttyAMA0", false)[0].name(), "ttyAMA0");
    }
}
