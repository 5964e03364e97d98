//! Tests of which calendar expressions are valid, how they are normalized, and when they next elapse.

use unit_file::Calendar;

const ANSWERS: &str = include_str!("calendar.txt");

/// Sat 2026-11-21 23:18:30 UTC, in microseconds.
const AFTER: i64 = 1_795_303_110_000_000;

#[test]
fn expressions_mean_what_they_mean_to_systemd() {
    let mut wrong = Vec::new();
    for line in ANSWERS.lines().filter(|line| !line.starts_with('#')) {
        let (expression, expected) = line.split_once(" => ").expect("an expression and what it is");
        let ours = answer(&unpadded(expression));
        if ours != expected {
            wrong.push(format!("{expression}\n  ours    {ours}\n  systemd {expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(ANSWERS.lines().count() > 300);
}

fn answer(expression: &str) -> String {
    let Ok(calendar) = expression.parse::<Calendar>() else { return "!".to_owned() };
    let mut moments: Vec<String> = Vec::new();
    let mut at = AFTER;
    while moments.len() < 3
        && let Some(next) = calendar.next_after(at)
    {
        moments.push(written(next));
        at = next;
    }
    if moments.is_empty() {
        moments.push("never".to_owned());
    }
    let again = calendar.to_string().parse::<Calendar>().expect("the normal form is valid");
    assert_eq!(again, calendar, "{expression} is the same as its normal form");
    format!("{calendar} => {}", moments.join(", "))
}

/// Formats microseconds since 1970 as `2026-11-21 23:18:30`.
fn written(micros: i64) -> String {
    let seconds = micros / 1_000_000;
    let mut days = seconds / 86_400;
    let mut year = 1970;
    let leap = |year: i64| year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    while days >= 365 + i64::from(leap(year)) {
        days -= 365 + i64::from(leap(year));
        year += 1;
    }
    let mut month = 0;
    let lengths = [31, 28 + i64::from(leap(year)), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    while days >= lengths[month] {
        days -= lengths[month];
        month += 1;
    }
    let hour = seconds / 3600 % 24;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    format!("{year}-{:02}-{:02} {hour:02}:{minute:02}:{second:02}", month + 1, days + 1)
}

/// Replaces the underscores at either end of `text` with the spaces that they stand for.
fn unpadded(text: &str) -> String {
    let inner = text.trim_matches('_');
    let (front, back) = text.split_once(inner).unwrap_or((text, ""));
    let spaces = |side: &str| " ".repeat(side.len());
    format!("{}{inner}{}", spaces(front), spaces(back))
}

/// Checks the cases in `zones.txt`. Each line has the machine's zone, a time in seconds, an expression, and the next
/// times in UTC at which the expression elapses.
#[test]
#[ignore = "needs tzdata with its legacy names, such as CET: `cargo xtask test` provides for it"]
fn zones_and_daylight_saving_work_as_in_systemd() {
    for line in include_str!("zones.txt").lines().filter(|line| !line.starts_with('#')) {
        let [local, after, expression, expected] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let local = unit_file::Zone::named(local).expect("a zone");
        let Ok(calendar) = expression.parse::<Calendar>() else {
            assert_eq!(expected, "!", "{line}");
            continue;
        };
        assert_eq!(calendar.to_string().parse(), Ok(calendar.clone()));
        let after = after.parse::<i64>().expect("seconds") * 1_000_000;
        let moments = std::iter::successors(Some(after), |at| calendar.next_in(*at, &local));
        assert_eq!(moments.skip(1).take(3).map(written).collect::<Vec<_>>().join(", "), expected, "{line}");
    }
}
