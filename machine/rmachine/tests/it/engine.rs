//! A mock engine that uses a stored machine's certificate, and answers only `/_ping` and `/version`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::server::serve;

/// A mock engine that serves until the test ends.
pub(crate) struct Engine {
    pub(crate) address: SocketAddr,
}

impl Engine {
    /// Starts an engine that presents the first machine certificate in `store`. The machine may be created later.
    pub(crate) fn start(store: &Path) -> Self {
        let address = serve(identity(store), |request| match request.path.as_str() {
            "/_ping" => (200, "OK".into()),
            path if path.ends_with("/version") => (200, r#"{"Version": "20.10.99"}"#.into()),
            _ => (404, String::new()),
        });
        Self { address }
    }

    pub(crate) fn url(&self) -> String {
        format!("tcp://{}", self.address)
    }
}

/// Returns a function that reads the certificate and key of the first machine in `store` that has them.
pub(crate) fn identity(store: &Path) -> impl Fn() -> Option<(String, String)> + use<> {
    let store = store.to_owned();
    move || {
        let dir = machine(&store)?;
        let text = |file: &str| std::fs::read_to_string(dir.join(file)).ok();
        Some((text("server.pem")?, text("server-key.pem")?))
    }
}

fn machine(store: &Path) -> Option<PathBuf> {
    let machines = std::fs::read_dir(store.join("machines")).ok()?;
    machines.flatten().map(|entry| entry.path()).find(|dir| dir.join("server-key.pem").exists())
}
