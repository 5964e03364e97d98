//! Tests the rules of a stored upgrade without a store.

use super::*;

const LIMIT: u64 = 600;

fn upgrade(action: &Action) -> Upgrade {
    let step = |name: &str| Step::new(name.into(), name.into(), action.clone(), true, LIMIT);
    Upgrade::new("1".into(), ["a", "b", "c"].map(step).into())
}

fn daemons() -> Upgrade {
    upgrade(&Action::Daemons { digest: "d".into() })
}

fn advance(upgrade: &mut Upgrade, times: usize) {
    (0..times).for_each(|_| upgrade.advance(&Observation::default()));
}

fn blocked(waited: u64) -> Observation {
    Observation { obstacle: Some("busy".into()), waited, ..Observation::default() }
}

fn end(upgrade: &mut Upgrade, machine: &str, outcome: fn(String) -> Outcome) {
    upgrade.record(machine, Report::new("1".into(), Event::Ended(outcome("text".into()))));
}

/// Returns the phase of each step, or its outcome if it has ended.
fn phases(upgrade: &Upgrade) -> String {
    let word = |step: &Step| {
        let text = step.outcome().map_or(format!("{:?}", step.phase), |outcome| format!("{outcome:?}"));
        text.split('(').next().unwrap().to_owned()
    };
    upgrade.steps.iter().map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_machine_acts_only_once_it_is_drained_and_the_one_before_it_has_returned() {
    let mut upgrade = daemons();
    advance(&mut upgrade, 1);
    upgrade.advance(&blocked(1));
    assert_eq!(upgrade.current().unwrap().note, "busy");
    assert!(upgrade.turn_of("a").is_none());
    advance(&mut upgrade, 9);
    assert_eq!(phases(&upgrade), "Installing Queued Queued");
    assert!(upgrade.turn_of("a").is_some() && upgrade.turn_of("b").is_none());
    end(&mut upgrade, "a", Outcome::Upgraded);
    upgrade.advance(&blocked(1));
    assert_eq!(phases(&upgrade), "Returning Queued Queued");
    for machine in ["b", "c"] {
        advance(&mut upgrade, 9);
        end(&mut upgrade, machine, Outcome::Upgraded);
    }
    advance(&mut upgrade, 1);
    assert_eq!(phases(&upgrade), "Upgraded Upgraded Upgraded");
    assert!(upgrade.current().is_none() && !upgrade.is_stopped);
}

#[test]
fn the_leader_takes_no_lock_for_an_updater_or_for_a_manager_that_the_quorum_needs() {
    let mut needed = daemons();
    needed.steps[0].takes_lock = false;
    let image = upgrade(&Action::Image { release: ReleaseId::default(), allow_downgrade: false });
    for mut upgrade in [needed, image] {
        advance(&mut upgrade, 1);
        assert_eq!(phases(&upgrade), "Installing Queued Queued");
    }
}

#[test]
fn a_report_out_of_turn_or_about_another_upgrade_changes_nothing() {
    let mut upgrade = daemons();
    advance(&mut upgrade, 1);
    end(&mut upgrade, "a", Outcome::Upgraded);
    advance(&mut upgrade, 1);
    end(&mut upgrade, "b", Outcome::Broken);
    upgrade.record("a", Report::new("0".into(), Event::Ended(Outcome::Upgraded(String::new()))));
    assert_eq!(phases(&upgrade), "Installing Queued Queued");
    upgrade.record("a", Report::new("1".into(), Event::Waiting("one\n\x1b[2Jtwo".repeat(200))));
    let note = &upgrade.steps[0].note;
    assert!(note.starts_with("one  [2Jtwo") && note.len() == LONGEST_TEXT);
}

#[test]
fn a_failure_stops_the_upgrade_and_only_a_working_machine_releases_the_lock() {
    let mut upgrade = daemons();
    advance(&mut upgrade, 2);
    end(&mut upgrade, "a", Outcome::Failed);
    assert_eq!(phases(&upgrade), "Returning Queued Queued");
    advance(&mut upgrade, 9);
    assert_eq!(phases(&upgrade), "Failed Queued Queued");

    upgrade.is_stopped = false;
    advance(&mut upgrade, 2);
    end(&mut upgrade, "b", Outcome::Broken);
    assert_eq!(phases(&upgrade), "Failed Broken Queued");
    assert!(upgrade.is_stopped);

    upgrade.is_stopped = false;
    advance(&mut upgrade, 2);
    end(&mut upgrade, "c", Outcome::Broken);
    assert!(!upgrade.is_stopped, "nothing is left to continue");
}

#[test]
fn every_phase_has_a_limit() {
    for (advances, has_reported, expected) in [
        (1, false, "Failed Queued Queued"),
        (2, false, "Broken Queued Queued"),
        (2, true, "Broken Queued Queued"),
    ] {
        let mut upgrade = daemons();
        advance(&mut upgrade, advances);
        if has_reported {
            end(&mut upgrade, "a", Outcome::Upgraded);
        }
        let before = phases(&upgrade);
        upgrade.advance(&blocked(LIMIT - 1));
        assert_eq!(phases(&upgrade), before);
        upgrade.advance(&blocked(LIMIT));
        advance(&mut upgrade, 9);
        assert_eq!(phases(&upgrade), expected);
    }
}

#[test]
fn a_cancellation_ends_a_drain_but_lets_an_installation_finish() {
    for (advances, expected) in [(1, "Returning Skipped Skipped"), (2, "Installing Skipped Skipped")] {
        let mut upgrade = daemons();
        advance(&mut upgrade, advances);
        upgrade.cancel();
        assert_eq!(phases(&upgrade), expected);
    }
}

#[test]
fn a_removed_machine_is_skipped() {
    let mut upgrade = daemons();
    advance(&mut upgrade, 2);
    upgrade.advance(&Observation { is_removed: true, ..Observation::default() });
    advance(&mut upgrade, 1);
    assert_eq!(phases(&upgrade), "Skipped Draining Queued");
}

#[test]
fn a_computer_that_restarts_into_an_older_release_needs_no_report() {
    let mut upgrade = upgrade(&Action::Restart);
    advance(&mut upgrade, 2);
    upgrade.record("a", Report::new("1".into(), Event::Restarting(Boot::default())));
    for (has_registered_again, waited, expected) in
        [(false, SILENT_RETURN, "Restarting"), (true, 1, "Restarting"), (true, SILENT_RETURN, "Returning")]
    {
        upgrade.advance(&Observation { has_registered_again, waited, ..Observation::default() });
        assert_eq!(phases(&upgrade), format!("{expected} Queued Queued"));
    }
}
