//! Parses the value of `--chmod`, which is an octal mode or a symbolic mode of chmod(1), such as `u+x,go=rX`.

use serde::Serialize;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) enum Chmod {
    Octal(u32),
    Symbolic(String),
}

impl Chmod {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parsed = match u32::from_str_radix(text, 8) {
            Ok(mode) if !text.starts_with('+') => {
                if mode <= 0o7777 {
                    Some(Self::Octal(mode))
                } else {
                    None
                }
            }
            _ => symbolic(text, 0, false).map(|_| Self::Symbolic(text.to_owned())),
        };
        parsed.ok_or_else(|| {
            format!("invalid chmod parameter: '{text}'. it should be octal string and between 0 and 07777, or symbolic as in u+x")
        })
    }

    /// Returns the new permission bits for an entry whose current bits are `mode`.
    pub(crate) fn apply(&self, mode: u32, is_directory: bool) -> u32 {
        match self {
            Self::Octal(mode) => *mode,
            Self::Symbolic(text) => symbolic(text, mode, is_directory).unwrap_or(mode),
        }
    }
}

fn symbolic(text: &str, mut mode: u32, is_directory: bool) -> Option<u32> {
    const OPERATORS: [char; 3] = ['+', '-', '='];
    for clause in text.split(',') {
        let (who, actions) = clause.split_at(clause.find(OPERATORS)?);
        let class = |c| match c {
            'u' => Some(0o4700),
            'g' => Some(0o2070),
            'o' => Some(0o1007),
            'a' => Some(0o7777),
            _ => None,
        };
        let mask = who
            .chars()
            .try_fold(if who.is_empty() { 0o7777 } else { 0 }, |mask, c| Some(mask | class(c)?))?;
        for (operator, letters) in actions.matches(OPERATORS).zip(actions.split(OPERATORS).skip(1)) {
            let permission = |c| match c {
                'r' => Some(0o444),
                'w' => Some(0o222),
                'x' => Some(0o111),
                'X' => Some(if is_directory || mode & 0o111 != 0 { 0o111 } else { 0 }),
                's' => Some(0o6000),
                't' => Some(0o1000),
                'u' => Some((mode >> 6 & 7) * 0o111),
                'g' => Some((mode >> 3 & 7) * 0o111),
                'o' => Some((mode & 7) * 0o111),
                _ => None,
            };
            let bits = mask & letters.chars().try_fold(0, |bits, c| Some(bits | permission(c)?))?;
            mode = match operator {
                "+" => mode | bits,
                "-" => mode & !bits,
                _ => mode & !mask | bits,
            };
        }
    }
    Some(mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_change_as_with_chmod() {
        for (text, before, is_directory, after) in [
            ("0750", 0o644, false, 0o750),
            ("+x", 0o644, false, 0o755),
            ("u=rwX,go=rX", 0o600, false, 0o644),
            ("u=rwX,go=rX", 0o700, true, 0o755),
            ("g=u-w,o=", 0o744, false, 0o750),
            ("u+s,+t", 0o755, false, 0o5755),
        ] {
            assert_eq!(Chmod::parse(text).unwrap().apply(before, is_directory), after, "{text}");
        }
        for text in ["", "888", "17777", "u", "z+x", "u+q", "u+x,", "+755"] {
            assert!(Chmod::parse(text).is_err(), "{text}");
        }
    }
}
