//! Replays the recorded cases on the fake host, and compares the results with what systemd 252 did. The tests of the
//! real supervisor use the same recordings and the same list of known differences.

use crate::case::{Case, Subject as _};
use crate::simulation::Simulation;

/// The cases that need real processes. All other cases, including new ones, are replayed here.
const NEED_LINUX: [&str; 10] = [
    "command-lines",
    "confinement",
    "environment-files",
    "everyday",
    "exec-context",
    "fleet-shells",
    "fleet-style",
    "isolation",
    "processes",
    "sockets",
];

#[test]
fn the_core_does_what_systemd_does() {
    let cases: Vec<_> =
        Case::all().into_iter().filter(|case| !NEED_LINUX.contains(&case.name.as_str())).collect();
    let replay = |case: &Case| {
        let mut simulation = Simulation::new(&case.units);
        assert_eq!(simulation.systemctl(&["start", "basic.target"]), 0);
        case.check(&case.play(&mut simulation))
    };
    let problems: Vec<_> = cases.iter().flat_map(replay).collect();
    assert!(problems.is_empty(), "{problems:#?}");
    assert!(cases.len() >= 18, "only {} cases", cases.len());
}
