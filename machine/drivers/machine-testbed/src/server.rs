//! Listeners on a shared runtime, which stop when they are dropped.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));

pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    task: JoinHandle<()>,
}

impl Listener {
    pub(crate) fn start<F>(
        address: SocketAddr,
        serve: impl Fn(TcpStream) -> F + Send + 'static,
    ) -> io::Result<Self>
    where
        F: Future<Output = Option<()>> + Send + 'static,
    {
        assert!(address.ip().is_loopback());
        let listener = std::net::TcpListener::bind(address)?;
        let _context = RUNTIME.enter();
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let listener = TcpListener::from_std(listener)?;
        let task = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = stream.set_nodelay(true);
                tokio::spawn(serve(stream));
            }
        });
        Ok(Self { address, task })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Builds a TLS acceptor from PEM data. With `client_ca`, clients need a certificate.
pub(crate) fn acceptor(cert: &[u8], key: &[u8], client_ca: Option<&[u8]>) -> Option<TlsAcceptor> {
    let mut clients = None;
    if let Some(ca) = client_ca {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca).ok()?).ok()?;
        clients = Some(net_tls::clients_of(roots.into()).build().ok()?);
    }
    let cert = CertificateDer::from_pem_slice(cert).ok()?;
    let key = PrivateKeyDer::from_pem_slice(key).ok()?;
    Some(Arc::new(net_tls::server(clients).with_single_cert(vec![cert], key).ok()?).into())
}
