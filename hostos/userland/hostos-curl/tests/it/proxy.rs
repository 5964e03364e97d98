//! A proxy for `CONNECT` and SOCKS5. It accepts the login `u:p` and resolves every host to 127.0.0.1.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

/// Starts the proxy and returns its port.
pub(crate) fn start() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port on loopback");
    let port = listener.local_addr().expect("bound").port();
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|it| drop(thread::spawn(move || serve(&it))))
    });
    port
}

fn serve(mut client: &TcpStream) -> io::Result<()> {
    let mut input = BufReader::new(client);
    let port = if input.fill_buf()?.starts_with(&[5]) {
        counted(&mut input, 1)?;
        client.write_all(&[5, 2])?;
        if [counted(&mut input, 1)?, counted(&mut input, 0)?] != [b"u", b"p"] {
            return client.write_all(&[1, 1]);
        }
        client.write_all(&[1, 0])?;
        counted(&mut input, 4)?;
        let mut port = [0; 2];
        input.read_exact(&mut port)?;
        client.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0])?;
        u16::from_be_bytes(port)
    } else {
        let head: Vec<_> =
            input.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        if !head.iter().any(|line| line.ends_with("Basic dTpw")) {
            return client.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n");
        }
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        head[0].split([':', ' ']).nth(2).and_then(|port| port.parse().ok()).expect("CONNECT HOST:PORT")
    };
    let server = TcpStream::connect(("127.0.0.1", port))?;
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut input, &mut &server).and(server.shutdown(Shutdown::Write)));
        io::copy(&mut &server, &mut client).and(client.shutdown(Shutdown::Write))
    })
}

/// Skips `skipped` bytes, then reads a length-prefixed byte string.
fn counted(input: &mut impl Read, skipped: usize) -> io::Result<Vec<u8>> {
    let mut head = vec![0; skipped + 1];
    input.read_exact(&mut head)?;
    let mut bytes = vec![0; head[skipped].into()];
    input.read_exact(&mut bytes).map(|()| bytes)
}
