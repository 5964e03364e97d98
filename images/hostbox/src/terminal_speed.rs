//! Replacements for `cfsetospeed` and related functions, which dependencies such as `stty` call. The build script
//! redirects those calls from glibc to this module.
//!
//! The `libc` crate passes a speed as the kernel's code, such as `B115200`, and expects the old version of each glibc
//! function. A static glibc has only the newest version. Since glibc 2.42 that version takes a baud rate, so it would
//! read `B115200` as 4,098 baud.
//!
//! The replacements use only the speed code in `c_cflag`, because `tcsetattr` applies that code in every glibc. As
//! before glibc 2.42, input and output share one speed.
#![allow(unsafe_code, reason = "the linker finds these functions by their names")]

use libc::{B0, CBAUD, CIBAUD, c_int, speed_t, termios};
use nix::errno::Errno;

#[unsafe(no_mangle)]
extern "C" fn hostbox_get_speed(modes: &termios) -> speed_t {
    modes.c_cflag & CBAUD
}

#[unsafe(no_mangle)]
extern "C" fn hostbox_set_speed(modes: &mut termios, code: speed_t) -> c_int {
    if code & !CBAUD != 0 {
        Errno::EINVAL.set();
        return -1;
    }
    modes.c_cflag &= !(CBAUD | CIBAUD);
    modes.c_cflag |= code;
    0
}

/// Sets the input speed, which is shared with the output. A `code` of zero means "same as the output speed", so it
/// leaves the speed unchanged. Storing the zero would hang up the line.
#[unsafe(no_mangle)]
extern "C" fn hostbox_set_input_speed(modes: &mut termios, code: speed_t) -> c_int {
    let code = if code == B0 { hostbox_get_speed(modes) } else { code };
    hostbox_set_speed(modes, code)
}
