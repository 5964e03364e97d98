//! Waits for the power button, and enables Wake-on-LAN.

use std::fs::{self, File};
use std::io::Read;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use hostos_hardware::{cards, wake_on_lan};
use tokio::sync::mpsc;
use update_core::kernel_argument;

use crate::own_disk;
use crate::system::COMMAND_LINE;

/// `EV_KEY` and `KEY_POWER` of the kernel's <linux/input-event-codes.h>.
const EVENT_KEY: u16 = 1;
const KEY_POWER: u16 = 116;

/// The names of the input devices that can act as a power button, in order of preference. An Arm machine without ACPI
/// uses a GPIO key as its button. Under QEMU it uses a keyboard, which rmachine adds only to provide a power key.
const BUTTONS: &[&str] = if cfg!(target_arch = "aarch64") {
    &["Power Button", "QEMU Virtio Keyboard", "gpio-keys", "pwr_button"]
} else {
    &["Power Button"]
};

/// How long to wait for a power button to appear.
const BUTTON_EXPECTED: Duration = Duration::from_secs(20);

/// Enables Wake-on-LAN on all network cards of an installed machine that support it.
pub(crate) fn arm_wake_on_lan() {
    if own_disk::boot().is_none() || kernel_argument(&COMMAND_LINE, "rmachine.wake_on_lan") == Some("0") {
        return;
    }
    for card in cards::all().iter().filter(|card| card.wake_on_lan) {
        if let Err(error) = wake_on_lan::arm(&card.name) {
            tracing::warn!(card = card.name, %error, "Wake-on-LAN is not armed");
        }
    }
}

/// Starts a thread that sends a message for each press of the power button. After the receiver is dropped, the thread
/// ends at the next press at the latest.
pub(crate) fn watch() -> mpsc::Receiver<()> {
    let (presses, receiver) = mpsc::channel(1);
    let _ = std::thread::Builder::new()
        .name("power-button".to_owned())
        .stack_size(64 * 1024)
        .spawn(move || read_presses(&presses));
    receiver
}

fn read_presses(presses: &mpsc::Sender<()>) {
    let start = Instant::now();
    let mut button = loop {
        // The driver may come up a moment after its module.
        if let Some(file) = BUTTONS.iter().find_map(|name| find(name)).and_then(|path| File::open(path).ok())
        {
            break file;
        }
        if presses.is_closed() {
            return;
        }
        std::thread::sleep(Duration::from_millis(if start.elapsed() < BUTTON_EXPECTED { 100 } else { 5000 }));
    };
    let mut event = [0; 24];
    while button.read_exact(&mut event).is_ok() {
        if is_press(&event) && presses.blocking_send(()).is_err() {
            return;
        }
    }
}

/// Returns whether a `struct input_event` is a press of the power key. The event has 16 bytes of time, then type, code
/// and value.
fn is_press(event: &[u8; 24]) -> bool {
    let kind = u16::from_le_bytes([event[16], event[17]]);
    let code = u16::from_le_bytes([event[18], event[19]]);
    let value = i32::from_le_bytes([event[20], event[21], event[22], event[23]]);
    (kind, code, value) == (EVENT_KEY, KEY_POWER, 1)
}

fn find(wanted: &str) -> Option<PathBuf> {
    fs::read_dir("/sys/class/input").ok()?.flatten().find_map(|entry| {
        let name = fs::read_to_string(entry.path().join("device/name")).ok()?;
        let event = entry.file_name().to_string_lossy().starts_with("event");
        (event && name.trim() == wanted).then(|| PathBuf::from("/dev/input").join(entry.file_name()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_press_of_the_power_key_counts() {
        let mut event = [0; 24];
        event[16] = 1;
        event[18] = 116;
        assert!(!is_press(&event), "a release");
        event[20] = 1;
        assert!(is_press(&event));
        event[18] = 30;
        assert!(!is_press(&event), "another key");
    }
}
