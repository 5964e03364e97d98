//! Where the time of a test run went, from nextest's report. The report itself has every test.

use crate::cargo;

const REPORT: &str = "nextest/default/junit.xml";
const SHOWN: usize = 12;

/// Prints the slowest tests of the last run.
pub(crate) fn print() {
    let report = std::fs::read_to_string(cargo::root().join("target").join(REPORT)).unwrap_or_default();
    let times = slowest_first(&report);
    let total: f64 = times.iter().map(|(seconds, _)| seconds).sum();
    eprintln!("    {} tests took {total:.0} s together (target/{REPORT}); the slowest:", times.len());
    for (seconds, name) in times.iter().take(SHOWN) {
        eprintln!("    {seconds:7.1} s  {name}");
    }
}

fn slowest_first(report: &str) -> Vec<(f64, String)> {
    let time = |case: &str| {
        let tag = format!(" {}", case.split_once('>')?.0);
        let value = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
        Some((value("time")?.parse().ok()?, format!("{} {}", value("classname")?, value("name")?)))
    };
    let mut times: Vec<(f64, String)> = report.split("<testcase ").skip(1).filter_map(time).collect();
    times.sort_by(|a, b| b.0.total_cmp(&a.0));
    times
}

#[cfg(test)]
mod tests {
    #[test]
    fn tests_are_sorted_by_their_time() {
        let report = r#"<testsuite name="kvd::it" time="99">
            <testcase name="fast" classname="kvd::it" timestamp="now" time="0.5"/>
            <testcase name="slow" classname="kvd::it" time="12.0"><failure time="1"/></testcase>"#;
        assert_eq!(
            super::slowest_first(report),
            [(12.0, "kvd::it slow".into()), (0.5, "kvd::it fast".into())]
        );
    }
}
