//! Tests typical corporate registry setups: self-issued certificates, mirrors with a path and a login, and SOCKS
//! proxies.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;

use engine_image::registry::{Auth, Proxies, Registry, RegistryConfig};

use crate::mock::{Answer, Mock};
use crate::origins::want_password;
use crate::{fixture, registry};

fn tls_settings(dir: &Path) -> String {
    format!("  tls:\n    certificate: {0}/server.pem\n    key: {0}/server-key.pem\n", dir.display())
}

/// Creates a self-signed certificate without extensions, which makes it X.509 version 1.
fn self_sign(dir: &Path, curve: &str) {
    let script = format!(
        "openssl req -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN=r -keyout server-key.pem -out csr
         openssl x509 -req -in csr -signkey server-key.pem -out server.pem"
    );
    let done = Command::new("sh").args(["-ec", &script]).current_dir(dir).output().expect("sh runs");
    assert!(done.status.success(), "{done:?}");
}

#[test]
fn an_insecure_registry_may_have_a_certificate_of_version_1() {
    let Some(fixture) = fixture() else { return };
    let dir = fixture.directory.path();
    self_sign(dir, "P-256");
    let Some(daemon) = registry(dir, &tls_settings(dir)) else { return };
    let name = format!("127.0.0.1:{}/app:1", daemon.port);
    let made = fixture.publish(&name, &Auth::default());
    assert_eq!(fixture.pull(&fixture.store("two"), &name, &Auth::default()), Ok(made));
}

#[test]
fn a_client_certificate_may_be_of_version_1() {
    let Some(mut fixture) = fixture() else { return };
    let dir = fixture.directory.path().to_owned();
    self_sign(&dir, "P-256");
    let settings = format!("{}    clientcas: [{}/server.pem]\n", tls_settings(&dir), dir.display());
    let Some(daemon) = registry(&dir, &settings) else { return };
    let host = format!("127.0.0.1:{}", daemon.port);
    fs::create_dir(dir.join(&host)).expect("new");
    for (from, to) in [("server.pem", "client.cert"), ("server-key.pem", "client.key")] {
        fs::copy(dir.join(from), dir.join(&host).join(to)).expect("copied");
    }
    fixture.client = Registry::new(RegistryConfig { certificates: dir, ..RegistryConfig::default() });
    let name = format!("{host}/app:1");
    let made = fixture.publish(&name, &Auth::default());
    assert_eq!(fixture.pull(&fixture.store("two"), &name, &Auth::default()), Ok(made));
}

#[test]
fn an_unsupported_key_is_explained_despite_the_fallback_to_http() {
    let Some(fixture) = fixture() else { return };
    let dir = fixture.directory.path();
    self_sign(dir, "P-521");
    let Some(daemon) = registry(dir, &tls_settings(dir)) else { return };
    let name = format!("127.0.0.1:{}/app:1", daemon.port);
    let error = fixture.pull(&fixture.store("one"), &name, &Auth::default()).expect_err("no handshake");
    assert!(error.contains("https://") && error.contains("P-521 keys are not supported"), "{error}");
}

/// Starts a SOCKS 5 proxy that accepts only connections to Docker Hub's host name, and relays them to the local `port`.
/// Returns the settings for using this proxy.
fn proxy_to(port: u16) -> Proxies {
    let relay = move |mut client: TcpStream| -> io::Result<u64> {
        client.read_exact(&mut [0; 3])?;
        client.write_all(&[5, 0])?;
        let mut request = [0; 27];
        client.read_exact(&mut request)?;
        assert_eq!(&request, b"\x05\x01\x00\x03\x14registry-1.docker.io\x01\xbb");
        client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])?;
        let mut server = TcpStream::connect(("127.0.0.1", port))?;
        let mut from = server.try_clone()?;
        let mut to = client.try_clone()?;
        std::thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(std::net::Shutdown::Both)));
        io::copy(&mut client, &mut server)
    };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let https = format!("socks5://{}", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay(client));
        }
    });
    Proxies { https, ..Proxies::default() }
}

#[test]
fn a_registry_behind_socks_is_trusted_by_its_own_certificate() {
    const HOST: &str = "registry-1.docker.io";
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let Some(mut fixture) = fixture() else { return };
    let dir = fixture.directory.path().to_owned();
    let (certificate, _) = test_kit::Authority::new(&dir, "company").issue("server", "", HOST);
    let Some(daemon) = registry(&dir, &tls_settings(&dir)) else { return };
    let proxies = proxy_to(daemon.port);
    fixture.client =
        Registry::new(RegistryConfig { certificates: dir.clone(), proxies, ..RegistryConfig::default() });
    let store = fixture.store("two");
    let error = fixture.pull(&store, "app:1", &Auth::default()).expect_err("not trusted");
    assert!(error.ends_with("signed by unknown authority"), "{error}");
    fs::create_dir(dir.join(HOST)).expect("new");
    fs::copy(certificate, dir.join(HOST).join("ca.crt")).expect("copied");
    let made = fixture.publish("app:1", &Auth::default());
    assert_eq!(fixture.pull(&store, "app:1", &Auth::default()), Ok(made));
}

#[test]
fn a_mirror_may_have_a_path_and_a_login_of_its_own() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let Some(mut fixture) = fixture() else { return };
    let content = Mock::serve(|_| None);
    let made = fixture.publish(&content.name("library/app:1"), &Auth::default());
    let mirror = Mock::serve(move |request| {
        let location = format!("Location: {}{}", content.url(), request.target.strip_prefix("/hub")?);
        want_password(request).or_else(|| Some(Answer::header("302 Found", &location)))
    });
    let certificates = fixture.directory.path().to_owned();
    let own = certificates.join(mirror.name(""));
    fs::create_dir(&own).expect("new");
    fs::write(own.join("auth.json"), "\u{feff}{\"username\": \"u\", \"password\": \"p\"}\r\n")
        .expect("written");
    let mirrors = vec![format!("{}/hub/", mirror.url())];
    let proxies = proxy_to(mirror.port);
    fixture.client =
        Registry::new(RegistryConfig { mirrors, certificates, proxies, ..RegistryConfig::default() });
    let of_hub = Auth { username: "hub".into(), password: "other".into(), ..Auth::default() };
    assert_eq!(fixture.pull(&fixture.store("two"), "app:1", &of_hub), Ok(made));
}
