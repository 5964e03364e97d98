//! Tests of valid and invalid combinations of flags.

use super::*;

fn read(args: &[&str]) -> Result<Config, ConfigError> {
    let args = std::iter::once("kvd").chain(args.iter().copied()).map(std::ffi::OsString::from);
    Config::new(Flags::read(args.collect()).expect("known flags"))
}

#[test]
fn an_advertised_url_that_is_the_default_counts_as_given() {
    let listen = "--listen-client-urls=http://0.0.0.0:2379";
    assert!(matches!(read(&[listen]), Err(ConfigError::NotAdvertised)));
    let config = read(&[listen, "--advertise-client-urls=http://localhost:2379"]).expect("good");
    assert_eq!(config.advertise_client, ["http://localhost:2379"]);
}

#[test]
fn a_ca_makes_certificates_required_but_names_no_users() {
    let config = read(&["--trusted-ca-file=ca", "--cert-file=c", "--key-file=k"]).expect("good");
    assert!(config.client_tls.require_client_cert && !config.client_tls.by_certificate);
    let config = read(&[
        "--auto-tls",
        "--listen-client-urls=https://localhost:1",
        "--advertise-client-urls=https://localhost:1",
    ]);
    let tls = config.expect("good").client_tls;
    assert!(tls.self_signed.is_some() && !tls.require_client_cert);
}

#[test]
fn values_that_are_too_large_are_refused() {
    for flag in [
        "--auto-compaction-retention=99999999999999999999s",
        "--auto-compaction-retention=9999999999999999999",
    ] {
        assert!(matches!(read(&[flag]), Err(ConfigError::Retention(_))), "{flag}");
    }
    let interval = "--grpc-keepalive-interval=99999999999999999999h";
    assert!(matches!(read(&[interval]), Err(ConfigError::Duration { .. })));
}

#[test]
fn a_member_must_find_itself_in_the_cluster() {
    let cluster = parse_cluster("a=http://1.1.1.1:1,b=http://2.2.2.2:2,a=http://1.1.1.1:3").expect("parses");
    assert_eq!(cluster["a"].len(), 2);
    let error = check_self("c", &cluster, &[]).expect_err("unknown");
    assert_eq!(error.to_string(), "couldn't find local name \"c\" in the initial cluster configuration");
    assert!(check_self("b", &cluster, &["http://2.2.2.2:2".into()]).is_ok());
}

#[test]
fn empty_values_mean_the_defaults() {
    let config = read(&[
        "--listen-client-urls=",
        "--advertise-client-urls=",
        "--listen-peer-urls=",
        "--log-level=",
        "--auto-compaction-mode=",
        "--auto-compaction-retention=",
    ])
    .expect("valid");
    assert_eq!(
        [config.listen_client, config.listen_peer].concat(),
        ["http://localhost:2379", "http://localhost:2380"]
    );
    assert_eq!(config.retention, Retention::All);
    let flags =
        Flags::read(["kvd", "--data-dir=", "--wal-dir="].map(Into::into).into()).expect("known flags");
    let config = Config::new(flags).expect("valid");
    assert_eq!((config.data_dir, config.wal_dir), ("default.etcd".into(), None));
}

#[test]
fn zero_means_what_it_means_to_etcd() {
    let names = [
        "max-concurrent-streams",
        "grpc-keepalive-timeout",
        "auth-token-ttl",
        "watch-progress-notify-interval",
        "bcrypt-cost",
        "self-signed-cert-validity",
    ];
    let flags = names.map(|name| format!("--{name}=0"));
    let config = read(&flags.each_ref().map(String::as_str)).expect("good");
    assert_eq!((config.connections.most_streams, config.connections.ping_every), (u32::MAX, None));
    assert_eq!(
        (config.token_life.as_secs(), config.progress_every.as_secs(), config.bcrypt_cost),
        (300, 600, 10)
    );
    assert!(matches!(read(&["--heartbeat-interval=0"]), Err(ConfigError::NoHeartbeat)));
    assert!(matches!(read(&["--auto-tls", "--self-signed-cert-validity=0"]), Err(ConfigError::NoValidity)));
}

#[test]
fn the_unspecified_address_includes_ipv6_only_if_that_is_advertised() {
    let listen = "--listen-peer-urls=http://0.0.0.0:1,http://0.0.0.0:1";
    for (advertised, expected) in [("[fd00::1]", "http://[::]:1"), ("10.0.0.1", "http://0.0.0.0:1")] {
        let config = read(&[listen, &format!("--initial-advertise-peer-urls=http://{advertised}:1")]);
        assert_eq!(config.expect("good").listen_peer, [expected]);
    }
}

#[test]
fn a_file_may_use_yaml_1_1() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let text = "name: 'no'\nproxy: 'off'\npre-vote: No\nquota-backend-bytes: 8.589934592e+09\n\
                client-transport-security: &tls\n  cert-file: c\n  key-file: k\n  client-cert-auth: yes\n\
                peer-transport-security:\n  key-file: p\n  <<: *tls\n";
    std::fs::write(file.path(), text).expect("written");
    let config = read(&[&format!("--config-file={}", file.path().display())]).expect("good");
    assert_eq!((config.name.as_str(), config.pre_vote, config.quota_bytes), ("no", false, 8 << 30));
    let tls = config.peer_tls;
    assert_eq!((tls.cert, tls.key, tls.by_certificate), (Some("c".into()), Some("p".into()), true));
}
