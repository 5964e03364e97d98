//! Corrects two errors in how uutils' `find` computes file ages. Ages in minutes must be rounded up rather than down.
//! With `-daystart`, ages must count from the end of today rather than its start.

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, SystemTime};

use findutils::find::{Dependencies, StandardDependencies, find_main};

/// The tests and actions that take arbitrary text as their operand. Such an operand may itself look like a test.
const WITH_TEXT: &str =
    "-name -iname -lname -ilname -path -ipath -wholename -iwholename -regex -iregex -printf";

pub(crate) fn run(args: &[&str]) -> i32 {
    let (words, ages) = corrected(args);
    let now = match ages {
        Ages { from_now: true, from_midnight: true } => {
            eprintln!(
                "find: -daystart between two tests of a file's age is not supported; put it before both"
            );
            return 1;
        }
        Ages { from_midnight: true, .. } => end_of_today(),
        Ages { .. } => SystemTime::now(),
    };
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    find_main(&words, &AtTime { now, standard: StandardDependencies::new() })
}

/// The reference time for the age tests of an expression.
#[derive(Default)]
struct Ages {
    from_now: bool,
    from_midnight: bool,
}

fn corrected(args: &[&str]) -> (Vec<String>, Ages) {
    let mut words = Vec::new();
    let mut ages = Ages::default();
    let mut is_after_daystart = false;
    let mut rest = args;
    while let Some(&word) = rest.first() {
        let length = match word {
            "-exec" | "-execdir" | "-ok" | "-okdir" => {
                let end = rest.windows(2).position(|pair| matches!(pair, [_, ";"] | ["{}", "+"]));
                end.map_or(rest.len(), |end| end + 2)
            }
            "-atime" | "-ctime" | "-mtime" | "-amin" | "-cmin" | "-mmin" => {
                ages.from_midnight |= is_after_daystart;
                ages.from_now |= !is_after_daystart;
                2
            }
            "-fprintf" => 3,
            _ if WITH_TEXT.split(' ').any(|name| name == word) => 2,
            _ => 1,
        };
        let (primary, following) = rest.split_at(length.min(rest.len()));
        match *primary {
            ["-daystart"] => {
                is_after_daystart = true;
                words.push("-true".to_owned());
            }
            ["-amin" | "-cmin" | "-mmin", minutes] => words.extend(rounded_up(word, minutes)),
            _ => words.extend(primary.iter().copied().map(str::to_owned)),
        }
        rest = following;
    }
    (words, ages)
}

/// Rewrites an age test such as `-mmin` so that ages are rounded up to whole minutes. A file that is 90 seconds old
/// then matches the operands `2`, `+1` and `-2`.
fn rounded_up(test: &str, minutes: &str) -> Vec<String> {
    let sign = if minutes.starts_with('+') { "+" } else { "" };
    match minutes.parse::<u64>() {
        Ok(0) if sign == "+" => ["(", "!", test, "-0", ")"].map(str::to_owned).into(),
        Ok(count @ 1..) => vec![test.to_owned(), format!("{sign}{}", count - 1)],
        _ => vec![test.to_owned(), minutes.to_owned()],
    }
}

fn end_of_today() -> SystemTime {
    crate::system::complete_time_zone();
    let now = jiff::ZonedDateTime::now();
    let since_midnight = now.time().duration_since(jiff::civil::Time::midnight()).unsigned_abs();
    SystemTime::UNIX_EPOCH + now.timestamp().as_duration().unsigned_abs() - since_midnight
        + Duration::from_secs(24 * 3600)
}

struct AtTime {
    now: SystemTime,
    standard: StandardDependencies,
}

impl Dependencies for AtTime {
    fn get_output(&self) -> &RefCell<dyn Write> {
        self.standard.get_output()
    }

    fn now(&self) -> SystemTime {
        self.now
    }

    fn confirm(&self, prompt: &str) -> bool {
        self.standard.confirm(prompt)
    }
}
