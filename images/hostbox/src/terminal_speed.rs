//! Replacements for `cfsetospeed` and its relatives, for dependencies such as `stty`. The build script links calls to
//! the glibc functions to these replacements.
//!
//! The `libc` crate passes a speed as the kernel's code, and asks for the old version of each function. A static glibc
//! has only the newest version, which since 2.42 takes a baud rate, so `B115200` would mean 4,098 baud. In every glibc,
//! `tcsetattr` obeys the code in `c_cflag`, so these functions use only that field. As before glibc 2.42, input and
//! output share one speed.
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

/// Sets the input speed. A `code` of zero means "same as the output speed" here, so it must not hang up the line.
#[unsafe(no_mangle)]
extern "C" fn hostbox_set_input_speed(modes: &mut termios, code: speed_t) -> c_int {
    let code = if code == B0 { hostbox_get_speed(modes) } else { code };
    hostbox_set_speed(modes, code)
}
