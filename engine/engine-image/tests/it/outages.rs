//! Tests transfers over connections that are slow, break or stall.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use engine_image::Digest;
use engine_image::registry::Auth;

use crate::mock::{Answer, Mock};
use crate::{fixture, image, layer, short_pauses, two_layers};

#[test]
fn four_failures_of_each_blob_are_survived_and_shown() {
    let Some(fixture) = fixture() else { return };
    let count = AtomicUsize::new(0);
    let mock = Mock::serve(move |request| {
        if !request.is("PUT", "") && !request.is("GET", "/blobs/") {
            return None;
        }
        (count.fetch_add(1, Relaxed) % 5 < 4).then(|| Answer::text("503 Service Unavailable", ""))
    });
    let retries = || fixture.reported().iter().filter(|line| line.contains("Retrying in")).count();
    let store = fixture.store("one");
    let name = mock.name("app:1");
    let made = image(&store, &two_layers()[..1], &name);
    fixture.push(&store, &name, &Auth::default()).expect("pushed");
    assert_eq!(retries(), 12, "layer, configuration and manifest");
    assert_eq!(fixture.pull(&fixture.store("two"), &name, &Auth::default()), Ok(made.id));
    assert_eq!(retries(), 8);
}

#[test]
fn a_manifest_is_requested_four_times_unless_it_is_refused() {
    let Some(fixture) = fixture() else { return };
    for (status, failures, attempts) in
        [("502 Bad Gateway", 3, 4), ("503 Busy", 4, 4), ("429 Too Many", 1, 1)]
    {
        let count = AtomicUsize::new(0);
        let mock = Mock::serve(move |request| {
            let attempt = request.is("GET", "/manifests/").then(|| count.fetch_add(1, Relaxed))?;
            (attempt < failures).then(|| Answer::text(status, ""))
        });
        let name = mock.name("app:1");
        let source = fixture.store(&format!("source{failures}"));
        image(&source, &two_layers()[..1], &name);
        fixture.push(&source, &name, &Auth::default()).expect("pushed");
        let pulled = fixture.pull(&fixture.store(&format!("target{failures}")), &name, &Auth::default());
        assert_eq!(pulled.is_ok(), failures < attempts, "{pulled:?}");
        assert_eq!(
            mock.requests().iter().filter(|request| request.is("GET", "/manifests/")).count(),
            attempts
        );
    }
}

#[test]
fn a_dropped_idle_connection_is_replaced() {
    let Some(fixture) = fixture() else { return };
    let mock =
        Mock::serve(|request| (request.is_reused && request.method == "GET").then_some(Answer::HangUp));
    let made = fixture.publish(&mock.name("app:1"), &Auth::default());
    assert_eq!(fixture.pull(&fixture.store("two"), &mock.name("app:1"), &Auth::default()), Ok(made));
}

#[test]
fn a_download_that_keeps_stalling_lasts_while_it_progresses() {
    let Some(mut fixture) = fixture() else { return };
    let count = AtomicUsize::new(0);
    let mock = Mock::serve(move |request| {
        // Blob request 0 is for the image's configuration, and does not stall.
        let attempt = request.is("GET", "/blobs/").then(|| count.fetch_add(1, Relaxed))?;
        (1..=6).contains(&attempt).then_some(Answer::StallAfter(attempt * 10))
    });
    let store = fixture.store("one");
    let name = mock.name("app:1");
    let made = image(&store, &two_layers()[..1], &name);
    fixture.push(&store, &name, &Auth::default()).expect("pushed");
    let mut timing = short_pauses();
    timing.stall = Duration::from_millis(100);
    fixture.client = fixture.client.with_timing(timing);
    assert_eq!(fixture.pull(&fixture.store("two"), &name, &Auth::default()), Ok(made.id));
}

#[test]
fn a_silent_server_times_out() {
    let Some(fixture) = fixture() else { return };
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/file", silent.local_addr().expect("bound"));
    let mut timing = short_pauses();
    timing.response = Duration::from_millis(50);
    let error = fixture.runtime.block_on(fixture.client.with_timing(timing).download(&url)).err();
    assert_eq!(
        error.expect("no response").report(),
        format!("Get \"{url}\": timed out after 50ms without progress")
    );
}

#[test]
fn an_upload_may_take_longer_than_any_timeout() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    // Shrink the socket buffers, which by default would absorb the whole layer at once.
    for buffer in ["tcp_rmem", "tcp_wmem"] {
        std::fs::write(format!("/proc/sys/net/ipv4/{buffer}"), "262144 262144 262144")
            .expect("our own network");
    }
    let Some(mut fixture) = fixture() else { return };
    let mut timing = short_pauses();
    timing.response = Duration::from_secs(4);
    timing.stall = timing.response;
    fixture.client = fixture.client.with_timing(timing);
    let name = format!("127.0.0.1:{}/app:1", slow_uplink_to(Mock::serve(|_| None).port));
    // The repeated block is larger than gzip's window, so the layer does not compress.
    let noise: Vec<u8> = (0..2048u32).flat_map(|n| *Digest::of(&n.to_le_bytes()).as_bytes()).collect();
    let store = fixture.store("one");
    image(&store, &[layer(&[("noise", noise.repeat(220))])], &name);
    let began = Instant::now();
    fixture.push(&store, &name, &Auth::default()).expect("pushed");
    assert!(began.elapsed() > timing.response);
}

/// Opens a port that forwards 64 KiB to `port` every 20 ms.
fn slow_uplink_to(port: u16) -> u16 {
    let relay = move |mut client: TcpStream| -> io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", port))?;
        let mut from = server.try_clone()?;
        let mut to = client.try_clone()?;
        thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
        let mut piece = vec![0; 64 << 10];
        while let length @ 1.. = client.read(&mut piece)? {
            server.write_all(&piece[..length])?;
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let own = listener.local_addr().expect("bound").port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client));
        }
    });
    own
}
