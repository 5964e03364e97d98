//! Opens the user's web browser, for the dashboard and the manual.

use std::ffi::OsStr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

/// Opens a link or a file in the browser, if there is a display. Without a display, `xdg-open` would start a text
/// browser in this terminal. Returns whether a browser was started.
pub(crate) fn open(link: impl AsRef<OsStr>) -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let desktop = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY")).map(|_| "xdg-open".into());
    let started = variable("BROWSER").into_iter().chain(desktop).find_map(|program| {
        // The browser gets its own process group, so that Ctrl-C does not close it.
        Command::new(program)
            .arg(link.as_ref())
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .ok()
    });
    let Some(mut browser) = started else { return false };
    std::thread::spawn(move || browser.wait());
    true
}
