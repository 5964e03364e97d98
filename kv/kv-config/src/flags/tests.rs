//! Tests reading flags from the command line, the environment and a file.

use super::*;

fn read(args: &[&str], variables: &[(&str, &str)]) -> Result<Flags, Misuse> {
    let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Flags::read_in(args.iter().map(OsString::from).collect(), &Environment::new(variables))
}

#[test]
fn the_environment_counts_where_the_command_line_is_silent() {
    let variables =
        [("ETCD_NAME", "a"), ("ETCD_ENABLE_V2", "false"), ("ETCD_MAX_SNAPSHOTS", "3"), ("ETCD_X", "y")];
    let flags = read(&["kvd", "--data-dir=d"], &variables).expect("good");
    assert_eq!((flags.name.as_str(), flags.enable_v2, flags.data_dir.as_deref()), ("a", false, Some("d")));
    assert_eq!(
        flags.notes,
        [
            "--max-snapshots has no effect here: there are no snapshot files",
            "unrecognized environment variable ETCD_X"
        ]
    );
    let wrong = read(&["kvd"], &[("ETCD_HEARTBEAT_INTERVAL", "abc")]).expect_err("no number");
    let expected = "error verifying flags, invalid value \"abc\" for ETCD_HEARTBEAT_INTERVAL: parse error. See 'etcd --help'.";
    assert_eq!((wrong.to_string().as_str(), wrong.code), (expected, 1));
}

/// Tries each of etcd's flags on the command line, in the environment and in a file.
#[test]
fn every_flag_of_etcd_is_known_wherever_it_is_set() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("text");
    let lines = include_str!("etcd.txt").lines().filter(|line| !line.starts_with('#'));
    let mut count = 0;
    for (name, value) in lines.map(|line| line.split_once('=').expect("NAME=VALUE")) {
        count += 1;
        let unknown = |flags: &Flags| flags.notes.iter().any(|note| note.contains("unrecognized"));
        let flag = format!("--{name}={value}");
        let by_flag = read(&["kvd", &flag], &[]).unwrap_or_else(|error| panic!("{flag}: {error}"));
        let variable = environment::variable(name);
        let by_variable = read(&["kvd"], &[(&variable, value)]);
        let by_variable = by_variable.unwrap_or_else(|error| panic!("{variable}: {error}"));
        std::fs::write(path, format!("{name}: '{value}'\n")).expect("written");
        let by_key = read(&["kvd", "--config-file", path], &[]);
        let by_key = by_key.unwrap_or_else(|error| panic!("key {name}: {error}"));
        assert!(![&by_flag, &by_variable, &by_key].into_iter().any(unknown), "{name} is not known");
    }
    assert!(count > 100, "only {count} flags");
}

#[test]
fn a_flag_takes_effect_or_is_reported() {
    let flags =
        read(&["kvd", "--pre-vote", "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=1"], &[])
            .expect("good");
    assert!(
        flags.tuning.initial_corrupt_check
            && flags.tuning.compact_hash_check_enabled
            && flags.notes.is_empty()
    );
    for flag in ["--max-snapshots=5", "--bcrypt-cost=99", "--feature-gates=X=true", "--feature-gates=X"] {
        assert_eq!(read(&["kvd", flag], &[]).expect("good").notes.len(), 1, "{flag}");
    }
}

#[test]
fn of_a_flag_given_twice_the_last_counts() {
    let flags = read(&["kvd", "-name", "a", "--client-cert-auth", "-name=b"], &[]).expect("good");
    assert_eq!((flags.name.as_str(), flags.client_cert_auth), ("b", true));
}

#[test]
fn a_file_silences_both() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "name: f\n").expect("written");
    let path = file.path().to_str().expect("text");
    let flags = read(&["kvd", "--name=a", "--config-file", path], &[("ETCD_DATA_DIR", "e")]).expect("good");
    assert_eq!((flags.name.as_str(), flags.data_dir), ("f", None));
    let flags = read(&["kvd"], &[("ETCD_CONFIG_FILE", path), ("ETCD_NAME", "e")]).expect("good");
    assert_eq!(flags.name, "f");
}

#[test]
fn invalid_values_are_refused_under_the_name_that_was_given() {
    for name in [
        "max-snapshots",
        "max-wals",
        "enable-pprof",
        "raft-read-timeout",
        "backend-batch-limit",
        "experimental-memory-mlock",
    ] {
        let error = read(&["kvd", &format!("--{name}=x")], &[]).expect_err(name);
        assert!(error.code == 2 && error.to_string().contains(&format!("for flag -{name}: ")), "{error}");
        let variable = environment::variable(name);
        let error = read(&["kvd"], &[(&variable, "x")]).expect_err(name);
        assert!(error.code == 1 && error.to_string().contains(&variable), "{error}");
    }
}

#[test]
fn values_are_spelled_as_in_go() {
    let line = "kvd -name -x --max-txn-ops 0x10 --quota-backend-bytes=-0b11 --corrupt-check-time -1s \
                --experimental-max-learners=1_0 --initial-cluster-token=0x10 --snapshot-count=010";
    let flags =
        read(&line.split(' ').collect::<Vec<_>>(), &[("ETCD_ELECTION_TIMEOUT", "0o17")]).expect("good");
    assert_eq!((flags.name.as_str(), flags.initial_cluster_token.as_str()), ("-x", "0x10"));
    assert_eq!((flags.max_txn_ops, flags.quota_backend_bytes, flags.election_timeout), (16, -3, 15));
    assert_eq!((flags.tuning.max_learners, flags.storage.snapshot_count), (10, Some(10)));
    assert!(flags.tuning.corrupt_check_time.is_zero());
    for flag in ["--max-txn-ops=0x", "--max-txn-ops=1__0", "--max-txn-ops=-1", "--max-snapshots"] {
        assert_eq!(read(&["kvd", flag], &[]).expect_err(flag).code, 2);
    }
}

#[test]
fn a_command_line_is_shown_without_passwords() {
    let args = ["kvd", "-discovery-password", "p", "--discovery-user=u:p", "--name=a"].map(OsString::from);
    assert_eq!(
        without_secrets(args.into_iter()),
        ["kvd", "--discovery-password=***", "--discovery-user=***", "--name=a"]
    );
}

#[test]
fn v2_cannot_be_both_requested_and_deprecated() {
    assert!(read(&["kvd", "--v2-deprecation=gone"], &[]).is_ok());
    let error = read(&["kvd", "--v2-deprecation=gone"], &[("ETCD_ENABLE_V2", "1")]).expect_err("a conflict");
    assert!(error.to_string().contains("mutually exclusive"), "{error}");
}
