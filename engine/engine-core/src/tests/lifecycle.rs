//! Tests of individual life cycle scenarios and their exact effects.

use engine_api::container::HealthResult;
use engine_types::Healthcheck;
use serde_json::json;

use crate::failure::StartError;
use crate::lifecycle::{Effect, Exit, Found, StopReason};
use crate::record::Record;

fn running(policy: &str) -> Record {
    let mut record = Record::default();
    record.host.restart_policy.name = policy.into();
    assert_eq!(record.start(), Ok(true));
    record.prepared(7, 1);
    assert_eq!(record.started(), [Effect::Emit("start", None), Effect::Watch, Effect::Save]);
    record
}

fn exit(record: &mut Record, code: i32) -> Vec<Effect> {
    let effects = record.exited(Exit { code, oom_killed: false, at: 2 }, false);
    record.cleaned_up();
    effects
}

#[test]
fn policies_restart_after_an_exit_and_after_a_reboot() {
    // Each case is the policy, the stop reason, the exit code and two expectations: whether the container restarts
    // immediately, and whether the next engine starts it.
    for (policy, stop, code, expected) in [
        ("no", None, 1, (false, false)),
        ("always", None, 0, (true, true)),
        ("always", Some(StopReason::User), 0, (false, true)),
        ("unless-stopped", Some(StopReason::User), 0, (false, false)),
        ("unless-stopped", Some(StopReason::Shutdown), 0, (false, true)),
        ("on-failure", None, 0, (false, false)),
        ("on-failure", None, 1, (true, true)),
        ("on-failure", Some(StopReason::User), 1, (false, false)),
    ] {
        let mut record = running(policy);
        if let Some(reason) = stop {
            record.stop(reason, None);
        }
        exit(&mut record, code);
        let mut reread: Record = serde_json::from_value(json!(record)).unwrap();
        reread.recover(Found::Nothing, 3);
        assert_eq!(
            (record.state.is_restarting(), reread.resume() == Some(Effect::Start)),
            expected,
            "{policy} {stop:?} {code}"
        );
        assert_eq!(reread.state.exit_code(), code);
    }
}

#[test]
fn a_restart_does_not_trigger_the_automatic_removal() {
    for (reason, removed) in [(StopReason::Restart, false), (StopReason::User, true)] {
        let mut record = running("no");
        record.host.auto_remove = true;
        record.stop(reason, None);
        assert_eq!(exit(&mut record, 0).contains(&Effect::AutoRemove), removed);
    }
}

#[test]
fn a_failed_first_start_leaves_it_created_with_the_shims_code() {
    for (code, message, expected) in
        [(126, "exec /x: exec format error", (126, 400)), (128, "unable to find user x", (128, 500))]
    {
        let failed = StartError::of_shim(code, message.into());
        let mut record = Record::default();
        record.start().unwrap();
        record.prepared(7, 1);
        assert_eq!(record.start_failed(failed.exit_code, message), [Effect::CleanUp, Effect::Save]);
        assert_eq!((record.state.exit_code(), failed.error.status.as_u16()), expected);
        assert_eq!(record.state.status(), "created");
    }
}

#[test]
fn an_interrupted_removal_of_an_earlier_release_can_be_repeated() {
    let stored = json!({ "state": { "removing": true, "dead": false, "exit_code": 137, "started_at": 1 } });
    let mut record: Record = serde_json::from_value(stored).unwrap();
    assert_eq!((record.state.status(), record.state.exit_code()), ("exited", 137));
    assert_eq!(record.remove(false), Ok(Vec::new()));
}

#[test]
fn health_changes_after_the_retries_and_not_in_the_start_period() {
    let check = Healthcheck {
        test: vec!["CMD".into(), "x".into()],
        retries: 2,
        start_period: 10,
        ..Healthcheck::default()
    };
    let mut record = running("no");
    record.config.healthcheck = Some(check.clone());
    record.reset_health();
    for (now, exit_code, status, events) in [
        (2, 1, "starting", 0),
        (3, 1, "starting", 0),
        (20, 1, "starting", 0),
        (21, 1, "unhealthy", 1),
        (22, 0, "healthy", 1),
        (23, 1, "healthy", 0),
    ] {
        let result =
            HealthResult { start: String::new(), end: String::new(), exit_code, output: String::new() };
        assert_eq!(record.probed(&check, result, now).len(), events, "at {now}");
        assert_eq!(record.state.health.as_ref().unwrap().status, status, "at {now}");
    }
    assert_eq!(record.state.health.unwrap().log.len(), 5);
}

#[test]
fn restart_delays_double_up_to_a_minute_and_begin_again_after_a_long_run() {
    let mut record = running("always");
    let mut delay_after = |seconds: i64| {
        let exit = Exit { at: record.state.started_at + seconds * 1_000_000_000, ..Exit::default() };
        let Some(Effect::ScheduleRestart { delay, ticket }) = record.exited(exit, false).pop() else {
            panic!("the policy did not restart the container");
        };
        record.cleaned_up();
        assert!(record.restart_due(ticket));
        record.prepared(7, exit.at);
        record.started();
        delay.as_millis()
    };
    let delays = [1; 40].map(&mut delay_after);
    assert_eq!(delays[..4], [100, 200, 400, 800]);
    assert_eq!(delays[39], 60_000);
    assert_eq!([11, 1, 1].map(&mut delay_after), [100, 200, 400]);
    assert_eq!(record.restart_count, 43);
}
