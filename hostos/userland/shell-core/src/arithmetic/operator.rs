//! The binary operators and the numbers of arithmetic. All results wrap around at 64 bits.

type Outcome = Result<i64, &'static str>;

pub(super) struct Binary {
    pub(super) sign: &'static str,
    /// The operator's precedence. A higher value binds more tightly.
    pub(super) precedence: u8,
    pub(super) apply: fn(i64, i64) -> Outcome,
}

impl Binary {
    /// Returns the operator that the text starts with.
    pub(super) fn leading(text: &[u8]) -> Option<Self> {
        let new = |sign, precedence, apply: fn(i64, i64) -> Outcome| Some(Self { sign, precedence, apply });
        match text {
            [b'|', b'|', ..] => new("||", 1, |a, b| Ok((a != 0 || b != 0).into())),
            [b'&', b'&', ..] => new("&&", 2, |a, b| Ok((a != 0 && b != 0).into())),
            [b'|', ..] => new("|", 3, |a, b| Ok(a | b)),
            [b'^', ..] => new("^", 4, |a, b| Ok(a ^ b)),
            [b'&', ..] => new("&", 5, |a, b| Ok(a & b)),
            [b'=', b'=', ..] => new("==", 6, |a, b| Ok((a == b).into())),
            [b'!', b'=', ..] => new("!=", 6, |a, b| Ok((a != b).into())),
            [b'<', b'<', ..] => new("<<", 8, |a, b| Ok(a.wrapping_shl(b as u32))),
            [b'>', b'>', ..] => new(">>", 8, |a, b| Ok(a.wrapping_shr(b as u32))),
            [b'<', b'=', ..] => new("<=", 7, |a, b| Ok((a <= b).into())),
            [b'>', b'=', ..] => new(">=", 7, |a, b| Ok((a >= b).into())),
            [b'<', ..] => new("<", 7, |a, b| Ok((a < b).into())),
            [b'>', ..] => new(">", 7, |a, b| Ok((a > b).into())),
            [b'+', ..] => new("+", 9, |a, b| Ok(a.wrapping_add(b))),
            [b'-', ..] => new("-", 9, |a, b| Ok(a.wrapping_sub(b))),
            [b'*', b'*', ..] => new("**", 11, power),
            [b'*', ..] => new("*", 10, |a, b| Ok(a.wrapping_mul(b))),
            [b'/', ..] => new("/", 10, |a, b| Ok(a.wrapping_div(divisor(b)?))),
            [b'%', ..] => new("%", 10, |a, b| Ok(a.wrapping_rem(divisor(b)?))),
            _ => None,
        }
    }

    /// If `text` starts with a compound assignment such as `+=`, returns its binary operator, such as `+`.
    pub(super) fn assigning(text: &[u8]) -> Option<Self> {
        Self::leading(text)
            .filter(|operator| text.get(operator.sign.len()) == Some(&b'='))
            .filter(|operator| operator.sign.len() == 1 || matches!(operator.sign, "<<" | ">>"))
    }
}

fn divisor(number: i64) -> Outcome {
    if number == 0 { Err("division by 0") } else { Ok(number) }
}

fn power(base: i64, exponent: i64) -> Outcome {
    match exponent {
        ..0 => Err("exponent less than 0"),
        0 => Ok(1),
        _ => Ok(power(base.wrapping_mul(base), exponent / 2)?.wrapping_mul(if exponent % 2 == 1 {
            base
        } else {
            1
        })),
    }
}

/// Parses an integer constant such as `10`, `012`, `0xa` or `16#a`.
pub(super) fn constant(text: &[u8]) -> Outcome {
    let (base, digits) = match (text, crate::text::split_once(text, b'#')) {
        ([b'0', ..], Some(_)) | (_, Some((_, []))) => return Err("invalid number"),
        (_, Some((base, digits))) => (crate::text::number(base).unwrap_or(0), digits),
        ([b'0', b'x' | b'X', digits @ ..], None) => (16, digits),
        ([b'0', digits @ ..], None) => (8, digits),
        _ => (10_u8, text),
    };
    if !(2..=64).contains(&base) {
        return Err("invalid arithmetic base");
    }
    digits.iter().try_fold(0_i64, |number, byte| {
        let digit = match byte {
            b'0'..=b'9' => byte - b'0',
            b'a'..=b'z' => byte - b'a' + 10,
            b'A'..=b'Z' => byte - b'A' + if base <= 36 { 10 } else { 36 },
            b'@' => 62,
            b'_' => 63,
            _ => return Err("invalid number"),
        };
        if digit >= base {
            return Err("value too great for base");
        }
        Ok(number.wrapping_mul(base.into()).wrapping_add(digit.into()))
    })
}
