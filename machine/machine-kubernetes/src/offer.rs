//! Offers a file to a local machine over plain HTTP on loopback. Encryption is avoided because an emulated CPU takes
//! minutes to decrypt Kubernetes' programs. It is also unnecessary, since loopback traffic never leaves the
//! workstation.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use stall_timeout::StallTimeout;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

/// How long to wait for the machine to send its request.
const TIMEOUT: Duration = Duration::from_secs(60);
const LONGEST_HEAD: u64 = 4096;

/// A port that serves one request, from the client that knows the URL.
pub(crate) struct Offer {
    listener: TcpListener,
    secret: String,
}

impl Offer {
    pub(crate) async fn open() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self { listener, secret: hex::encode(rand::random::<[u8; 16]>()) })
    }

    /// Returns the URL from which the client can download the file. `address` is the IP address that the client uses to
    /// connect to the workstation's loopback interface.
    pub(crate) fn url(&self, address: Ipv4Addr) -> io::Result<String> {
        Ok(format!("http://{address}:{}/{}", self.listener.local_addr()?.port(), self.secret))
    }

    /// Serves the file once. Success proves that the client got the file from this server, and not from another host at
    /// the same address.
    pub(crate) async fn serve(self, path: &Path, stall: &StallTimeout) -> io::Result<()> {
        let mut client = timeout(TIMEOUT, self.client()).await??;
        let file = tokio::fs::File::open(path).await?;
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", file.metadata().await?.len());
        client.write_all(head.as_bytes()).await?;
        tokio::io::copy_buf(&mut BufReader::with_capacity(1 << 20, stall.watch(file)), &mut client)
            .await
            .map(drop)
    }

    async fn client(&self) -> io::Result<TcpStream> {
        let (mut client, _) = self.listener.accept().await?;
        let mut lines = BufReader::new((&mut client).take(LONGEST_HEAD)).lines();
        let request = lines.next_line().await?;
        // Closing a socket with unread input would reset it.
        while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
        if request != Some(format!("GET /{} HTTP/1.1", self.secret)) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_client_that_knows_the_url_gets_the_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "content").unwrap();
        for (suffix, expected) in [("", "content"), ("0", "")] {
            let offer = Offer::open().await.unwrap();
            let url = offer.url(Ipv4Addr::LOCALHOST).unwrap() + suffix;
            let curl = tokio::process::Command::new("curl").args(["-s", "--noproxy", "*", &url]).output();
            let stall = StallTimeout::new(TIMEOUT);
            let (served, received) = tokio::join!(offer.serve(file.path(), &stall), curl);
            assert_eq!(received.unwrap().stdout, expected.as_bytes());
            assert_eq!(served.is_ok(), suffix.is_empty());
        }
    }
}
