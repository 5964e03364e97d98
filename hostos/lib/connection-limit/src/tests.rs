//! Tests the connection count, the descriptor reserve and the responses to refused clients.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

#[test]
fn a_quarter_is_reserved_and_privileged_listeners_get_half_of_it() {
    let first_reserved = |files, privileged| (0..files).find(|fd| is_reserved(*fd, files, privileged));
    assert_eq!((first_reserved(1024, false), first_reserved(1024, true)), (Some(768), Some(896)));
    assert_eq!(first_reserved(65_536, false), Some(64_512));
}

#[test]
fn a_place_is_free_again_when_its_permit_is_dropped() {
    let limit = Limit::new("test", 1);
    let socket = io::stdin();
    let permit = limit.admit(&socket).expect("the first");
    assert_eq!(limit.clone().admit(&socket).err(), Some(Full::Connections(1)));
    drop(permit);
    assert!(limit.admit(&socket).is_ok());
}

#[tokio::test]
async fn a_refused_client_reads_the_reason_in_its_own_protocol() -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move { Limit::new("test", 0).accept(|| listener.accept()).await });
    let exchange = async |request: &[u8]| {
        let mut client = TcpStream::connect(address).await?;
        client.write_all(request).await?;
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.map(|_| answer)
    };
    let reason = Full::Connections(0).to_string();

    let http =
        String::from_utf8_lossy(&exchange(b"GET /_ping HTTP/1.1\r\nHost: a\r\n\r\n").await?).into_owned();
    assert!(http.starts_with("HTTP/1.1 503 ") && http.ends_with(&format!("\r\n\r\n{reason}\n")), "{http}");
    let http2 = exchange(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await?;
    assert_eq!((http2[3], http2[12], &http2[26..]), (4, 7, reason.as_bytes()));
    assert_eq!(exchange(&[0x16, 3, 1, 0, 0]).await?[0], 0x15);
    Ok(())
}
