//! Tests with chrony as the server. chrony serves this computer's time and never sets it. The client uses a fake clock.

use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hostos_timesync::{Clock as _, QueryError, set_once};
use test_kit::{Daemon, Wait};

use super::{FakeClock, LIMIT, apart};

const DAY: Duration = Duration::from_secs(86_400);

fn chronyd(directives: &[&str]) -> Daemon {
    assert!(test_kit::has("chronyd") && test_kit::own_mounts_and_network());
    assert!(
        Command::new("mount").args(["-t", "tmpfs", "none", "/run"]).status().expect("mount runs").success()
    );
    let mut command = Command::new("chronyd");
    command.args(["-x", "-d", "-u", "root", "allow 127.0.0.1", "cmdport 0", "pidfile /run/chronyd.pid"]);
    Daemon::spawn(command.args(directives)).expect("it starts")
}

async fn set(clock: &mut FakeClock) -> Result<hostos_timesync::Sample, QueryError> {
    set_once(&["127.0.0.1:123".to_owned()], clock, SystemTime::now() - 100 * DAY, Duration::from_millis(500))
        .await
}

#[tokio::test]
async fn it_corrects_a_clock_that_is_a_month_ahead_or_behind() {
    let _server = chronyd(&["local stratum 3"]);
    Wait::up_to(LIMIT)
        .until_async("chrony answers", async || set(&mut FakeClock::at(0)).await.map(drop))
        .await;
    for wrong in [SystemTime::now() + 30 * DAY, SystemTime::now() - 30 * DAY] {
        let mut clock = FakeClock::at(apart(wrong, UNIX_EPOCH).as_secs());
        let is_right = async || {
            set(&mut clock).await.is_ok()
                && apart(clock.now(), SystemTime::now()) < Duration::from_millis(250)
        };
        Wait::up_to(LIMIT).until_async("the clock is right", is_right).await;
        println!("off by {:?}", apart(clock.now(), SystemTime::now()));
        assert_eq!(clock.counts().0, 1);
    }
}

#[tokio::test]
async fn it_is_not_believed_while_it_has_no_source() {
    let _server = chronyd(&[]);
    let mut clock = FakeClock::at(0);
    let is_rejected = async || matches!(set(&mut clock).await, Err(QueryError::Bad { .. }));
    Wait::up_to(LIMIT).until_async("its answer is rejected", is_rejected).await;
    assert_eq!(clock.counts(), (0, 0));
}
