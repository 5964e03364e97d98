//! Parses sizes. A plain number is in the flag's default unit, and a suffix selects another unit.

const UNITS: [(&str, u32); 4] = [("k", 1), ("m", 2), ("g", 3), ("t", 4)];

/// Parses a memory size into MiB: `512`, `512M`, `2G` or `2GiB`. Suffixes are powers of two, as is usual for memory.
pub fn mebibytes(text: &str) -> Result<u32, String> {
    let bytes = bytes(text, 1 << 20, 1024).ok_or("write it as 512, 512M or 2G")?;
    u32::try_from(bytes >> 20).map_err(|_| "that is more than any machine has".to_owned())
}

/// Parses a disk size into MB: `20000`, `20G` or `20GB`. These suffixes are powers of ten, as is usual for disks,
/// whereas `20GiB` is 21475 MB.
pub fn megabytes(text: &str) -> Result<u64, String> {
    let bytes = bytes(text, 1_000_000, 1000).ok_or("write it as 20000, 20G or 20GiB")?;
    Ok(bytes.div_ceil(1_000_000))
}

/// Parses a size into bytes. `plain` is the unit of a number without a suffix, and `base` is the factor between
/// successive suffixes.
fn bytes(text: &str, plain: u64, base: u64) -> Option<u64> {
    let text = text.trim().to_lowercase();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let factor = match unit.trim() {
        "" => plain,
        "b" => 1,
        unit => {
            let (letter, rest) = unit.split_at_checked(1)?;
            let base = match rest {
                "" | "b" => base,
                "ib" | "i" => 1024,
                _ => return None,
            };
            base.pow(UNITS.iter().find(|(name, _)| *name == letter)?.1)
        }
    };
    match number.split_once('.') {
        None => number.parse::<u64>().ok()?.checked_mul(factor),
        // A fraction, as in `1.5G`. At most three decimals are allowed, so the thousandths below are exact.
        Some((whole, part)) if !part.is_empty() && part.len() <= 3 => {
            let thousandths = format!("{part:0<3}").parse::<u64>().ok()?;
            let whole = whole.parse::<u64>().ok()?.checked_mul(factor)?;
            whole.checked_add(factor / 1000 * thousandths + factor % 1000 * thousandths / 1000)
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_counts_in_powers_of_two() {
        for (text, mib) in [("768", 768), ("512M", 512), ("512mb", 512), ("2G", 2048), ("1.5 GiB", 1536)] {
            assert_eq!(mebibytes(text), Ok(mib), "{text}");
        }
    }

    #[test]
    fn disks_count_in_powers_of_ten_by_default() {
        for (text, mb) in
            [("20000", 20_000), ("20G", 20_000), ("20gb", 20_000), ("20GiB", 21_475), ("1T", 1_000_000)]
        {
            assert_eq!(megabytes(text), Ok(mb), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused_with_examples() {
        for bad in ["", "G", "x", "1X", "-1", "1.G", "1.2.3G", "1 2", "ü", "5ü", "99999999999999999999"] {
            assert!(megabytes(bad).is_err_and(|error| error.contains("20G")), "{bad:?}");
            assert!(mebibytes(bad).is_err(), "{bad:?}");
        }
        assert!(mebibytes("9999999999T").is_err());
    }
}
