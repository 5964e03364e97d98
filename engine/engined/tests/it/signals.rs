//! Tests the signals that a container's programs receive.

use crate::killed::set_up;

#[test]
fn init_signals_the_process_group_on_request() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    let script = r#"trap : TERM; sh -c "kill 1; exec sleep $0"; echo $?"#;
    let run = |flags: &str, seconds: &str| {
        engine.must(&format!("docker run --init {flags} busybox sh -c '{script}' {seconds}"))
    };
    assert_eq!(run("-e TINI_KILL_PROCESS_GROUP=1", "20"), "143");
    assert_eq!(run("", "0.2"), "0");
}

#[test]
fn the_c_librarys_own_signals_are_not_ignored() {
    let Some(engine) = set_up(&["busybox"]) else { return };
    let ignored = engine.must("docker run busybox grep SigIgn /proc/self/status | cut -f2");
    assert_eq!((u64::from_str_radix(&ignored, 16).expect("a mask") >> 31) & 3, 0, "{ignored}");
}
