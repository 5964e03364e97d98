//! The client and server of the TCP benchmark in `cargo xtask bench --only network`. The program is statically linked,
//! so it also runs in an empty container.
//!
//! `tcp-bench serve ADDRESS` runs the server. `tcp-bench download|upload|connect ADDRESS` runs a client for one second
//! and prints the measured rate.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

const DURATION: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);
const BUFFER: usize = 128 << 10;
/// The number of connections that are opened concurrently.
const CLIENTS: usize = 8;

// The first byte sent on a connection selects the test.
const DOWNLOAD: u8 = b'd';
const UPLOAD: u8 = b'u';
const PING: u8 = b'p';

fn main() -> io::Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let began = Instant::now();
    let done = match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve", address] => return serve(address),
        ["download", address] => receive(&mut request(address, DOWNLOAD)?)?,
        ["upload", address] => upload(address)?,
        ["connect", address] => connect(address)?,
        _ => return Err(io::Error::other("usage: tcp-bench serve|download|upload|connect ADDRESS")),
    };
    println!("{:.0}", done as f64 / began.elapsed().as_secs_f64());
    Ok(())
}

fn serve(address: &str) -> io::Result<()> {
    for stream in TcpListener::bind(address)?.incoming() {
        if let Err(error) = answer(&mut stream?) {
            eprintln!("{error}");
        }
    }
    Ok(())
}

fn answer(stream: &mut TcpStream) -> io::Result<()> {
    let mut request = [0];
    stream.read_exact(&mut request)?;
    match request {
        [DOWNLOAD] => send(stream).map(drop),
        [UPLOAD] => receive(stream).and_then(|_| stream.write_all(&request)),
        _ => stream.write_all(&request),
    }
}

fn request(address: &str, request: u8) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(&[request])?;
    Ok(stream)
}

/// Uploads data, and returns the number of bytes once the server has received them all.
fn upload(address: &str) -> io::Result<usize> {
    let mut stream = request(address, UPLOAD)?;
    let sent = send(&mut stream)?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_exact(&mut [0])?;
    Ok(sent)
}

/// Returns the number of connections that were answered.
fn connect(address: &str) -> io::Result<usize> {
    let client = || repeat(|| request(address, PING)?.read_exact(&mut [0]));
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        clients.into_iter().map(|client| client.join().expect("a client does not panic")).sum()
    })
}

fn send(stream: &mut TcpStream) -> io::Result<usize> {
    let buffer = vec![0; BUFFER];
    Ok(repeat(|| stream.write_all(&buffer))? * BUFFER)
}

fn receive(stream: &mut TcpStream) -> io::Result<usize> {
    let mut buffer = vec![0; BUFFER];
    let mut total = 0;
    loop {
        match stream.read(&mut buffer)? {
            0 => return Ok(total),
            count => total += count,
        }
    }
}

/// Repeats `step` for [`DURATION`], and returns the number of repetitions.
fn repeat(mut step: impl FnMut() -> io::Result<()>) -> io::Result<usize> {
    let began = Instant::now();
    let mut count = 0;
    while began.elapsed() < DURATION {
        step()?;
        count += 1;
    }
    Ok(count)
}
