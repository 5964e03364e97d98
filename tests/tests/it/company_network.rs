//! Tests that a machine works with its workstation's proxy and CA, accepts new engine settings, and releases unused
//! disk space and memory.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use anyhow::{Context as _, Result, ensure};
use system_tests::{Registry, Workstation, busybox, eventually, ran};

/// The registry's host name, which only the proxy can resolve.
const REGISTRY: &str = "registry.corp.test";

#[test]
fn a_machine_uses_the_company_network_changes_its_engine_and_returns_space() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let certs_d = here.home().join(".docker/certs.d").join(REGISTRY);
    here.sh(&format!("mkdir -p .docker/certs.d/{REGISTRY}"))?;
    let ca = here.home().join("corp.pem");
    let key = here.home().join("corp.key");
    self_signed(&here, &ca, &key)?;
    self_signed(&here, &certs_d.join("client.cert"), &certs_d.join("client.key"))?;
    let registry = Registry::start_with(&format!(
        "  tls: {{certificate: {}, key: {}, clientcas: [{}/client.cert]}}\n",
        ca.display(),
        key.display(),
        certs_d.display()
    ))?;
    let proxy = proxy_to(registry.port())?;

    let mut create =
        here.command(&["create", "--engine-env", "http_proxy=http://ada:secret@own.test:1", "dev"]);
    create.env("https_proxy", format!("http://ada:secret@localhost:{proxy}"));
    create.env("HTTP_PROXY", "http://other.test:1").env("NO_PROXY", "*.internal.test");
    ran(create.env("SSL_CERT_FILE", &ca))?.stdout_if_ok("create")?;
    let megabytes =
        || fs::metadata(here.machine_dir("dev").join("disk.qcow2")).map_or(0, |it| it.blocks() >> 11);
    here.as_root("dev", "yes | head -c 150000000 > /var/junk && sync")?;
    let status = format!("/proc/{}/status", here.qemu_pid("dev")?);
    let resident = || {
        let text = fs::read_to_string(&status).ok()?;
        let kilobytes = text.lines().find_map(|line| line.strip_prefix("RssShmem:")?.strip_suffix("kB"))?;
        Some(kilobytes.trim().parse::<u64>().ok()? >> 10)
    };
    let full = megabytes();
    let cached = resident().context("no memory of the guest")?;
    here.as_root("dev", "rm /var/junk")?;

    let image = format!("{REGISTRY}/tools/busybox");
    here.docker("dev", &["import", &busybox(here.home())?.to_string_lossy(), &image])?;
    here.docker("dev", &["push", &image])?;
    let info = || here.docker("dev", &["info", "--format", "{{.HTTPProxy}} {{.Labels}}"]);
    ensure!(info()?.trim() == "http://xxxxx:xxxxx@own.test:1 [provider=qemu]", "{:?}", info());
    let readable = "grep -rls ada:secret /run/hostos /etc; systemctl show docker | grep ada:secret; \
                    cat /proc/sys/vm/max_map_count";
    ensure!(here.rmachine(&["ssh", "dev", readable])?.trim() == "1048576");

    // Containers keep running when the engine's settings change. A change that keeps the engine from starting is rolled
    // back.
    here.docker("dev", &["run", "-d", "--name", "app", &image, "sleep", "600"])?;
    let app = || here.docker("dev", &["inspect", "--format", "{{.State.Running}} {{.State.Pid}}", "app"]);
    let before = app()?;
    here.rmachine(&["set", "dev", "--engine-label", "zone=a", "--engine-env-rm", "http_proxy"])?;
    let bad = ["set", "dev", "--engine-label", "zone=b", "--engine-opt", "host=tcp://192.0.2.1:2377"];
    let refused = here.try_rmachine(&bad)?;
    ensure!(refused.code == Some(1) && refused.stderr.contains("old settings again"), "{refused:?}");
    ensure!(info()?.trim() == "http://other.test:1 [zone=a provider=qemu]", "{:?}", info());
    ensure!(here.rmachine(&["set", "dev"])?.ends_with("\nengine-label: zone=a\n"));
    ensure!(app()? == before && before.starts_with("true"));

    eventually("the disk image shrinks", Duration::from_secs(90), || megabytes() + 50 < full)?;
    eventually("memory returns", Duration::from_secs(90), || {
        resident().is_some_and(|now| now + 50 < cached)
    })?;
    let usage: serde_json::Value = serde_json::from_str(&here.rmachine(&["df", "--format", "json"])?)?;
    ensure!(usage["Machines"][0]["Engine"]["Containers"]["Active"] == 1, "{usage}");
    ensure!(here.rmachine(&["prune", "-f"])?.starts_with("Trimmed the disk of dev"));
    here.rmachine(&["rm", "-y", "dev"])?;
    ensure!(here.rmachine(&["prune", "-f"])?.starts_with("Removed host image"));
    Ok(())
}

fn self_signed(here: &Workstation, certificate: &Path, key: &Path) -> Result<()> {
    let mut openssl = here.as_user("openssl");
    openssl.args(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=corp".split(' '),
    );
    openssl.args(["-addext", &format!("subjectAltName=DNS:{REGISTRY}")]);
    ran(openssl.arg("-out").arg(certificate).arg("-keyout").arg(key))?.stdout_if_ok("openssl").map(drop)
}

/// Starts a proxy that requires the credentials `ada:secret`, and tunnels connections to the registry on port
/// `registry`. Returns the proxy's port.
fn proxy_to(registry: u16) -> Result<u16> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = listener.local_addr()?.port();
    let tunnel = move |mut client: TcpStream| -> io::Result<u64> {
        let mut reader = BufReader::new(client.try_clone()?);
        let head: String =
            (&mut reader).lines().map_while(io::Result::ok).take_while(|it| !it.is_empty()).collect();
        if !head.starts_with(&format!("CONNECT {REGISTRY}:443")) || !head.contains("Basic YWRhOnNlY3JldA==") {
            return Ok(0);
        }
        let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, registry))?;
        let mut to_server = server.try_clone()?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        thread::spawn(move || io::copy(&mut reader, &mut to_server));
        io::copy(&mut server, &mut client)
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(io::Result::ok) {
            thread::spawn(move || tunnel(client));
        }
    });
    Ok(port)
}
