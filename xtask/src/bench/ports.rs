//! Compares our forwarded ports with QEMU's own forwarding, on one machine: throughput, and 500 connections opened at
//! once.
//!
//! Connections to `::1` go through the companion's relay, so they measure that relay. The relay also carries every port
//! for which the companion cannot raise QEMU's backlog.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::guest::{Guest, NAME};
use crate::{cargo, image};

const ROUNDS: usize = 5;
const BYTES: usize = 32 << 20;
const BURST: usize = 500;
/// The time limit for connecting. A connection that is faster than this cannot have lost a SYN, since the kernel
/// repeats a dropped SYN only after a second.
const NOT_DROPPED: Duration = Duration::from_millis(950);
const LIMIT: Duration = Duration::from_secs(120);
/// The ports of three servers on the machine: a sender, a receiver and kvd. kvd is used because its backlog is long
/// enough for a burst of connections.
const PORTS: [u16; 3] = [7001, 7002, 7003];

/// Prints the figures. With `--no-build` the last image is measured.
pub(super) fn run(json: bool, rest: &[String]) -> Result<()> {
    ensure!(rest.is_empty() || rest == ["--no-build"], "the benchmark knows one word, `--no-build`");
    let figures = if rest.is_empty() { for_targets() } else { measure() }?;
    if json {
        println!("{figures}");
        return Ok(());
    }
    println!("{:<12}{:>18}{:>18}{:>18}", "", "download, MB/s", "upload, MB/s", "dropped of 500");
    for (way, row) in figures.as_object().into_iter().flatten() {
        let [down, up, dropped] =
            ["download", "upload", "dropped"].map(|key| row[key].as_f64().unwrap_or_default());
        println!("{way:<12}{down:>18.1}{up:>18.1}{dropped:>18}");
    }
    Ok(())
}

pub(super) fn for_targets() -> Result<Value> {
    image::run(&image::Args::default())?;
    measure()
}

fn measure() -> Result<Value> {
    let guest = Guest::create("ports", &[], &[])?;
    serve(&guest, PORTS[0], &format!("dd if=/dev/zero bs=64K count={} status=none", BYTES >> 16))?;
    serve(&guest, PORTS[1], "dd of=/dev/null bs=64K status=none")?;
    guest.ssh(&format!(
        "printf '[Service]\\nExecStart=/usr/bin/kvd --data-dir /tmp/kv --listen-client-urls {url} \
         --advertise-client-urls {url}\\n' > /etc/systemd/system/burst.service && \
         systemctl daemon-reload && systemctl start burst",
        url = format_args!("http://0.0.0.0:{}", PORTS[2])
    ))?;
    let added = |port: &u16| Ok(guest.rmachine(&["port", "add", NAME, &port.to_string()])?.trim().parse()?);
    let ours: Vec<SocketAddr> = PORTS.iter().map(added).collect::<Result<_>>()?;
    let relayed = ours.iter().map(|it| (Ipv6Addr::LOCALHOST, it.port()).into()).collect();
    // Add QEMU's own forwards last, so that nothing raises their backlog.
    let qemus = PORTS.into_iter().map(hostfwd).collect::<Result<_>>()?;
    let ways: [(&str, Vec<SocketAddr>); 3] = [("QEMU", qemus), ("127.0.0.1", ours), ("::1", relayed)];

    let mut rates = [(); 3].map(|()| [Vec::new(), Vec::new()]);
    for _ in 0..ROUNDS {
        for ((_, addresses), [down, up]) in ways.iter().zip(&mut rates) {
            down.push(transfer(addresses[0], 0, BYTES)?);
            up.push(transfer(addresses[1], BYTES, 0)?);
        }
    }
    let medians = rates.map(|both| {
        both.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        })
    });
    let rows = ways.iter().zip(medians).map(|((way, addresses), [down, up])| {
        let ratio = (down / medians[0][0]).min(up / medians[0][1]);
        (*way, json!({ "download": down, "upload": up, "ratio": ratio, "dropped": dropped(addresses[2]) }))
    });
    Ok(rows.collect())
}

/// Runs a command for each connection to a port of the machine.
fn serve(guest: &Guest, port: u16, command: &str) -> Result<String> {
    guest.ssh(&format!(
        "cd /etc/systemd/system && printf '[Socket]\\nListenStream={port}\\nAccept=yes\\n' > p{port}.socket && \
         printf '[Service]\\nExecStart=/usr/bin/{command}\\nStandardInput=socket\\nStandardOutput=socket\\n' > p{port}@.service && \
         systemctl daemon-reload && systemctl start p{port}.socket"
    ))
}

/// Forwards a port with QEMU's own forwarding.
fn hostfwd(port: u16) -> Result<SocketAddr> {
    let here = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let socket = cargo::target_dir().join("bench/ports/store/machines").join(NAME).join("query.sock");
    let mut monitor = UnixStream::connect(socket).context("could not reach QEMU")?;
    monitor.set_read_timeout(Some(LIMIT))?;
    let arguments = json!({ "command-line": format!("hostfwd_add net0 tcp:{here}-:{port}") });
    writeln!(monitor, "{}", json!({ "execute": "qmp_capabilities" }))?;
    writeln!(monitor, "{}", json!({ "execute": "human-monitor-command", "arguments": arguments }))?;
    let mut replies =
        BufReader::new(monitor).lines().map_while(Result::ok).filter(|line| line.contains("return"));
    let reply = replies.nth(1).context("QEMU does not answer")?;
    ensure!(reply.contains(r#""""#), "QEMU does not forward {here}: {reply}");
    Ok(here)
}

/// Measures a transfer, in megabytes per second.
fn transfer(address: SocketAddr, send: usize, expect: usize) -> Result<f64> {
    let data = vec![0; send];
    let began = Instant::now();
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(LIMIT))?;
    stream.set_write_timeout(Some(LIMIT))?;
    stream.write_all(&data)?;
    stream.shutdown(Shutdown::Write)?;
    let received = io::copy(&mut BufReader::with_capacity(1 << 16, stream), &mut io::sink())?;
    ensure!(received == expect as u64, "{received} of {expect} bytes arrived from {address}");
    Ok((send + expect) as f64 / 1e6 / began.elapsed().as_secs_f64())
}

/// Counts the connections of a burst whose SYN was dropped, or that got no response.
fn dropped(address: SocketAddr) -> usize {
    let start = Barrier::new(BURST);
    let call = || {
        start.wait();
        let mut stream = TcpStream::connect_timeout(&address, NOT_DROPPED)?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(b"GET /version HTTP/1.0\r\n\r\n")?;
        stream.read_exact(&mut [0])
    };
    thread::scope(|scope| {
        let calls: Vec<_> = (0..BURST).map(|_| scope.spawn(call)).collect();
        calls
            .into_iter()
            .map(thread::ScopedJoinHandle::join)
            .filter(|call| !matches!(call, Ok(Ok(()))))
            .count()
    })
}
