//! Decimal numbers with bc's rules for the scale of a result. Digits beyond the scale are truncated, never rounded.

use num_bigint::{BigInt, Sign};

/// The maximum scale, and the approximate maximum number of digits in a product or power.
pub(super) const MAX_DIGITS: u32 = 1_000_000;
const TOO_LARGE: &str = "the result would have more than a million digits";

/// A number with the value `digits / 10^scale`.
#[derive(Clone, Debug, Default)]
pub(super) struct Number {
    digits: BigInt,
    pub(super) scale: u32,
}

fn power_of_ten(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

impl Number {
    pub(super) fn integer(value: impl Into<BigInt>) -> Self {
        Self { digits: value.into(), scale: 0 }
    }

    /// Parses a number in `base`. A digit that is too large for the base counts as the base's highest digit, unless it
    /// is the whole number: `A` alone is always ten.
    pub(super) fn parse(text: &str, base: u32) -> Self {
        let largest = if text.len() == 1 { 35 } else { base - 1 };
        let digits = text.chars().filter_map(|digit| digit.to_digit(36));
        let value = digits.fold(BigInt::ZERO, |sum, digit| sum * base + digit.min(largest));
        let scale = text.split_once('.').map_or(0, |(_, fraction)| fraction.len() as u32);
        Self { digits: value * power_of_ten(scale) / BigInt::from(base).pow(scale), scale }
    }

    pub(super) fn is_true(&self) -> bool {
        self.digits.sign() != Sign::NoSign
    }

    /// Returns the integer part, if it fits.
    pub(super) fn whole(&self) -> Option<i32> {
        i32::try_from(self.digits_at(0)).ok()
    }

    pub(super) fn length(&self) -> usize {
        self.digits.magnitude().to_string().len().max(self.scale as usize)
    }

    fn digits_at(&self, scale: u32) -> BigInt {
        let factor = power_of_ten(scale.abs_diff(self.scale));
        if scale > self.scale { &self.digits * factor } else { &self.digits / factor }
    }

    fn cut_to(&self, scale: u32) -> Self {
        let scale = scale.min(self.scale);
        Self { digits: self.digits_at(scale), scale }
    }

    /// Applies an arithmetic operator or a comparison.
    pub(super) fn apply(&self, operator: &str, other: &Self, scale: u32) -> Result<Self, &'static str> {
        let common = self.scale.max(other.scale);
        let left = self.digits_at(common);
        let right = other.digits_at(common);
        Ok(match operator {
            "+" => Self { digits: left + right, scale: common },
            "-" => Self { digits: left - right, scale: common },
            "*" if left.bits() + right.bits() > 7 * u64::from(MAX_DIGITS) => return Err(TOO_LARGE),
            "*" => self.times(other).cut_to(scale.max(common)),
            "/" if !other.is_true() => return Err("Divide by zero"),
            "/" => Self { digits: left * power_of_ten(scale) / right, scale },
            "%" => self.apply("-", &self.apply("/", other, scale)?.times(other), scale)?,
            "^" => self.power(other.whole().ok_or(TOO_LARGE)?, scale)?,
            "<" => Self::integer(left < right),
            "<=" => Self::integer(left <= right),
            ">" => Self::integer(left > right),
            ">=" => Self::integer(left >= right),
            "==" => Self::integer(left == right),
            _ => Self::integer(left != right),
        })
    }

    fn times(&self, other: &Self) -> Self {
        Self { digits: &self.digits * &other.digits, scale: self.scale + other.scale }
    }

    fn power(&self, exponent: i32, scale: u32) -> Result<Self, &'static str> {
        let count = exponent.unsigned_abs();
        if self.length() as u64 * u64::from(count) > u64::from(MAX_DIGITS) {
            return Err(TOO_LARGE);
        }
        let exact = Self { digits: self.digits.pow(count), scale: self.scale * count };
        if exponent < 0 {
            Self::integer(1).apply("/", &exact, scale)
        } else {
            Ok(exact.cut_to(scale.max(self.scale)))
        }
    }

    pub(super) fn square_root(&self, scale: u32) -> Result<Self, &'static str> {
        if self.digits.sign() == Sign::Minus {
            return Err("Square root of a negative number");
        }
        let scale = if self.digits == power_of_ten(self.scale) { 0 } else { scale.max(self.scale) };
        Ok(Self { digits: self.digits_at(2 * scale).sqrt(), scale })
    }

    /// Formats the number in a base up to 16, without a leading zero before the point.
    pub(super) fn format(&self, base: u32) -> String {
        if !self.is_true() {
            return "0".into();
        }
        let unit = power_of_ten(self.scale);
        let magnitude = BigInt::from(self.digits.magnitude().clone());
        let mut text = String::from(if self.digits.sign() == Sign::Minus { "-" } else { "" });
        text += (&magnitude / &unit).to_str_radix(base).trim_start_matches('0');
        if self.scale > 0 {
            let places = (f64::from(self.scale) / f64::from(base).log10()).ceil() as u32;
            let fraction = (magnitude % &unit * BigInt::from(base).pow(places) / unit).to_str_radix(base);
            text += &format!(".{}{fraction}", "0".repeat(places as usize - fraction.len()));
        }
        text.to_uppercase()
    }
}
