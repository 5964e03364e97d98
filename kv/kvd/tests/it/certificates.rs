//! Tests certificates that users create with openssl and certificates that members generate themselves.

use std::{process::Command, sync::Arc};

use kv_client::{Tls, Trust, fetch::fetch};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};
use test_kit::contains;

use crate::{
    process::{KVD, Layout, Member, eventually, has, serves},
    proxies::{TIMEOUT, curl},
    sandbox::block_on,
};

/// The script that creates the certificates. The CA `other` has the same subject as the CA `ca`, but a different key.
/// The shell function `sign` issues X.509 version 1 certificates.
const SCRIPT: &str = r"set -e
    new() { n=$1 c=$2; shift 2; openssl req -nodes -newkey ec -pkeyopt ec_paramgen_curve:$c -keyout $n.key $@; }
    sign() { new $1 P-256 -subj /CN=$1 | openssl x509 -req -CA $2.crt -CAkey $2.key -days $3 -out $1.crt; }
    for it in ca other; do new $it P-256 -x509 -subj /CN=ca -out $it.crt; done
    new p521 P-521 -x509 -subj /CN=ca -out p521.crt
    new server P-256 -subj /CN=server -addext subjectAltName=IP:127.0.0.1 |
        openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy -out server.crt
    sign good ca 1; sign revoked ca 1; sign expired ca -1; sign foreign other 1; sign child good 1
    cat good.crt >> child.crt
    printf '[ca]\ndefault_ca=ca\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n' > config
    : > index; echo 01 > number
    ca='openssl ca -config config -cert ca.crt -keyfile ca.key'
    $ca -revoke revoked.crt; $ca -gencrl -crldays 1 -out crl";

struct Files {
    dir: tempfile::TempDir,
}

impl Files {
    fn new() -> Option<Self> {
        has("openssl").then(|| {
            let dir = tempfile::tempdir().expect("temporary directory");
            let output = Command::new("sh").args(["-c", SCRIPT]).current_dir(&dir).output().expect("sh");
            assert!(output.status.success(), "{output:?}");
            Self { dir }
        })
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn member(&self, cert: &str, key: &str) -> Member {
        let mut layout = Layout::new(cert, &self.dir.path().join("data"));
        layout.client = layout.client.replace("http", "https");
        let flags = [("cert", cert), ("key", key), ("trusted-ca", "ca.crt"), ("client-crl", "crl")]
            .map(|(flag, file)| format!("--{flag}-file={}", self.path(file)));
        Member::start(KVD, &layout, &flags.each_ref().map(String::as_str))
    }

    /// Builds a client's TLS settings, without checking that `key` belongs to the certificate `cert`.
    fn client(&self, cert: &str, key: &str, version: &'static rustls::SupportedProtocolVersion) -> Tls {
        let provider = Arc::new(net_tls::provider());
        let chain =
            |name| CertificateDer::pem_file_iter(self.path(&format!("{name}.crt"))).expect("read").flatten();
        let key = PrivateKeyDer::from_pem_file(self.path(&format!("{key}.key"))).expect("read");
        let own = CertifiedKey::new(
            chain(cert).collect(),
            provider.key_provider.load_private_key(key).expect("a key"),
        );
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(chain("ca"));
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .expect("supported")
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        Tls::from_rustls(Arc::new(config))
    }
}

#[test]
fn an_expired_certificate_is_unhealthy_until_it_is_replaced() {
    let Some(files) = Files::new() else { return };
    let script = "openssl req -new -key server.key -subj /CN=server -addext subjectAltName=IP:127.0.0.1 |
        openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy -days -1 -out own.crt";
    assert!(Command::new("sh").args(["-c", script]).current_dir(&files.dir).status().expect("sh").success());
    let member = files.member("own.crt", "server.key");
    let flags = ["-k", "--cert", &files.path("good.crt"), "--key", &files.path("good.key")];
    for path in ["/health", "/readyz"] {
        eventually(path, TIMEOUT, || contains(&curl(&member.client, path, &flags), "own.crt` expired on"));
    }
    std::fs::copy(files.path("server.crt"), files.path("own.crt")).expect("copied");
    eventually("it is healthy", TIMEOUT, || curl(&member.client, "/health", &flags).ends_with("200"));
}

#[test]
fn client_certificates_of_version_1_are_checked_like_others() {
    let Some(files) = Files::new() else { return };
    let member = files.member("server.crt", "server.key");
    let url = format!("{}/version", member.client);
    let admits = |tls: Tls| block_on(fetch(http::Method::GET, &url, None, Some(&tls), TIMEOUT)).is_ok();
    for version in rustls::ALL_VERSIONS {
        eventually("it is admitted", TIMEOUT, || admits(files.client("good", "good", version)));
        for name in ["revoked", "expired", "foreign", "child"] {
            assert!(!admits(files.client(name, name, version)), "{name}");
        }
        assert!(!admits(files.client("good", "foreign", version)), "another key");
    }
    assert!(!admits(Tls::new(Trust::Anything, None).expect("no files")), "a CA file requires a certificate");
    let own = ["-k", "--cert", &files.path("good.crt"), "--key", &files.path("good.key")];
    let discovery_url = curl(&member.client, "/new", &own);
    assert!(discovery_url.starts_with("https://"), "{discovery_url}");
}

#[test]
fn unusable_keys_are_named() {
    let Some(files) = Files::new() else { return };
    let error = files.member("p521.crt", "p521.key").error_output();
    assert!(error.contains("an ECDSA key on P-521, which is not supported"), "{error}");
    let error = files.member("good.crt", "foreign.key").error_output();
    assert!(error.contains("do not belong together"), "{error}");
}

#[test]
fn members_form_a_cluster_with_self_signed_certificates() {
    if !has("etcdctl") {
        return;
    }
    let dir = tempfile::tempdir().expect("temporary directory");
    let layouts = ["a", "b"]
        .map(|name| Layout::new(name, dir.path()))
        .map(|it| Layout { peer: it.peer.replace("http", "https"), ..it });
    let cluster = layouts.each_ref().map(|it| format!("{}={}", it.name, it.peer)).join(",");
    // With a write timeout, TLS runs over connections that the member opens itself.
    let flags = ["--peer-auto-tls", "--raft-write-timeout=5s", "--initial-cluster", &cluster];
    let members = layouts.map(|it| Member::start(KVD, &it, &flags));
    serves(&members[0].client);
}

#[test]
fn a_peer_must_come_from_an_address_of_its_certificate_if_that_is_requested() {
    let Some(files) = Files::new() else { return };
    let [cert, key, ca] = ["server.crt", "server.key", "ca.crt"].map(|name| files.path(name));
    for (name, flag) in [("strict", Some("--peer-skip-client-san-verification=false")), ("default", None)] {
        let mut layout = Layout::new(name, files.dir.path());
        layout.peer = layout.peer.replace("http", "https");
        let mut flags =
            vec!["--peer-cert-file", &cert, "--peer-key-file", &key, "--peer-trusted-ca-file", &ca];
        flags.extend(flag);
        let _member = Member::start(KVD, &layout, &flags);
        let is_served = |from| {
            let options = ["--cert", &cert, "--key", &key, "--cacert", &ca, "--interface", from];
            curl(&layout.peer, "/version", &options).contains("etcdserver")
        };
        eventually("its own address is served", TIMEOUT, || is_served("127.0.0.1"));
        assert_eq!(is_served("127.0.0.2"), flag.is_none());
    }
}

#[test]
fn a_member_whose_certificate_is_refused_says_so() {
    let Some(files) = Files::new() else { return };
    let [cert, key, ca, log] = ["server.crt", "server.key", "ca.crt", "log"].map(|name| files.path(name));
    let [a, b] = ["a", "b"]
        .map(|name| Layout::new(name, files.dir.path()))
        .map(|it| Layout { peer: it.peer.replace("http", "https"), ..it });
    let cluster = format!("--initial-cluster=a={},b={}", a.peer, b.peer);
    let flags = [&cluster, "--peer-cert-file", &cert, "--peer-key-file", &key, "--peer-trusted-ca-file", &ca];
    let _strict = Member::start(KVD, &a, &[&flags[..], &["--peer-cert-allowed-cn=other"]].concat());
    let _refused = Member::start(KVD, &b, &[&flags[..], &["--log-outputs", &log]].concat());
    eventually("it logs the reason", TIMEOUT, || {
        std::fs::read_to_string(&log).is_ok_and(|log| log.contains("remote error: tls: bad certificate"))
    });
}
