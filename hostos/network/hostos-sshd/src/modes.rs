//! A terminal's settings as a client sends them: the encoded modes of RFC 4254, section 8.
//!
//! Speeds and character sizes mean nothing to a pseudo terminal and are left alone.

use nix::libc::_POSIX_VDISABLE;
use nix::sys::termios::{InputFlags, LocalFlags, OutputFlags, SpecialCharacterIndices as Char, Termios};
use russh::Pty;

/// The value that disables a control character.
const OFF: u32 = 255;

/// Applies the client's modes to `settings`, leaving all other modes unchanged.
pub(crate) fn apply(modes: &[(Pty, u32)], settings: &mut Termios) {
    for (mode, value) in modes {
        let on = *value != 0;
        if let Some(index) = character(*mode) {
            let character =
                if *value == OFF { _POSIX_VDISABLE } else { u8::try_from(*value).unwrap_or_default() };
            settings.control_chars[index as usize] = character;
        } else if let Some(flag) = input(*mode) {
            settings.input_flags.set(flag, on);
        } else if let Some(flag) = local(*mode) {
            settings.local_flags.set(flag, on);
        } else if let Some(flag) = output(*mode) {
            settings.output_flags.set(flag, on);
        }
    }
}

fn character(mode: Pty) -> Option<Char> {
    Some(match mode {
        Pty::VINTR => Char::VINTR,
        Pty::VQUIT => Char::VQUIT,
        Pty::VERASE => Char::VERASE,
        Pty::VKILL => Char::VKILL,
        Pty::VEOF => Char::VEOF,
        Pty::VEOL => Char::VEOL,
        Pty::VEOL2 => Char::VEOL2,
        Pty::VSTART => Char::VSTART,
        Pty::VSTOP => Char::VSTOP,
        Pty::VSUSP => Char::VSUSP,
        Pty::VREPRINT => Char::VREPRINT,
        Pty::VWERASE => Char::VWERASE,
        Pty::VLNEXT => Char::VLNEXT,
        Pty::VDISCARD => Char::VDISCARD,
        _ => return None,
    })
}

fn input(mode: Pty) -> Option<InputFlags> {
    Some(match mode {
        Pty::IGNPAR => InputFlags::IGNPAR,
        Pty::PARMRK => InputFlags::PARMRK,
        Pty::INPCK => InputFlags::INPCK,
        Pty::ISTRIP => InputFlags::ISTRIP,
        Pty::INLCR => InputFlags::INLCR,
        Pty::IGNCR => InputFlags::IGNCR,
        Pty::ICRNL => InputFlags::ICRNL,
        Pty::IXON => InputFlags::IXON,
        Pty::IXANY => InputFlags::IXANY,
        Pty::IXOFF => InputFlags::IXOFF,
        Pty::IMAXBEL => InputFlags::IMAXBEL,
        Pty::IUTF8 => InputFlags::IUTF8,
        _ => return None,
    })
}

fn local(mode: Pty) -> Option<LocalFlags> {
    Some(match mode {
        Pty::ISIG => LocalFlags::ISIG,
        Pty::ICANON => LocalFlags::ICANON,
        Pty::ECHO => LocalFlags::ECHO,
        Pty::ECHOE => LocalFlags::ECHOE,
        Pty::ECHOK => LocalFlags::ECHOK,
        Pty::ECHONL => LocalFlags::ECHONL,
        Pty::NOFLSH => LocalFlags::NOFLSH,
        Pty::TOSTOP => LocalFlags::TOSTOP,
        Pty::IEXTEN => LocalFlags::IEXTEN,
        Pty::ECHOCTL => LocalFlags::ECHOCTL,
        Pty::ECHOKE => LocalFlags::ECHOKE,
        Pty::PENDIN => LocalFlags::PENDIN,
        _ => return None,
    })
}

fn output(mode: Pty) -> Option<OutputFlags> {
    Some(match mode {
        Pty::OPOST => OutputFlags::OPOST,
        Pty::OLCUC => OutputFlags::OLCUC,
        Pty::ONLCR => OutputFlags::ONLCR,
        Pty::OCRNL => OutputFlags::OCRNL,
        Pty::ONOCR => OutputFlags::ONOCR,
        Pty::ONLRET => OutputFlags::ONLRET,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use nix::sys::termios::tcgetattr;

    use super::*;

    #[test]
    fn modes_change_only_what_they_name() {
        let pair = nix::pty::openpty(None, None).unwrap();
        let before = tcgetattr(&pair.slave).unwrap();
        let mut after = before.clone();
        apply(&[(Pty::VERASE, 8), (Pty::VSTOP, OFF), (Pty::ECHO, 0), (Pty::IXANY, 1)], &mut after);
        assert_eq!(after.control_chars[Char::VERASE as usize], 8);
        assert_eq!(after.control_chars[Char::VSTOP as usize], _POSIX_VDISABLE);
        assert_eq!(after.control_chars[Char::VINTR as usize], before.control_chars[Char::VINTR as usize]);
        assert_eq!(after.local_flags, before.local_flags - LocalFlags::ECHO);
        assert_eq!(after.input_flags, before.input_flags | InputFlags::IXANY);
    }
}
