//! Simulates visitors with keep-alive connections, new connections and WebSockets, by running `load.py`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, ChildStdout, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use test_kit::installed;

use crate::software::Site;

/// The running load. Dropping it closes the script's input, which stops the script.
pub struct Load {
    script: Child,
    output: BufReader<ChildStdout>,
}

/// What the visitors saw.
#[derive(Debug)]
pub struct Report {
    /// Requests that succeeded.
    pub requests: u64,
    /// Error responses, failed connection attempts and timeouts, of requests and WebSockets.
    pub failed: u64,
    /// Keep-alive connections that the server closed, so that a request was sent again.
    pub reconnects: u64,
    /// WebSocket messages that came back.
    pub messages: u64,
    /// WebSockets that the server closed.
    pub dropped_sockets: u64,
}

impl Load {
    /// Sends about ten requests and ten messages a second to each of these nodes, reduced by the site's slowdown
    /// factor.
    pub fn start(site: &dyn Site, nodes: &[&str]) -> Result<Self> {
        let program = installed("wsdump").context("python3-websocket is not among the references")?;
        let mut command = site.client("/usr/bin/python3");
        command.env("PYTHONPATH", program.with_file_name("../lib/python3/dist-packages"));
        command.env("SLOWDOWN", site.slowdown().to_string());
        command.arg("-B").arg(super::test_file("load.py")).arg("web-platform/cert.pem");
        for node in nodes {
            command.arg(site.endpoint(node, 443)?.to_string());
        }
        let mut script = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut output = BufReader::new(script.stdout.take().expect("it is piped"));
        ensure!(output.read_line(&mut String::new())? > 0, "the load did not start");
        Ok(Self { script, output })
    }

    /// Stops the load, waits for the requests that are under way, and returns the report.
    pub fn finish(mut self) -> Result<Report> {
        ensure!(self.script.wait()?.success(), "the load's script failed");
        let counts: Value = serde_json::from_reader(self.output)?;
        let count = |name: &str| counts[name].as_u64().unwrap_or(0);
        Ok(Report {
            requests: count("requests"),
            failed: count("failed"),
            reconnects: count("reconnects"),
            messages: count("messages"),
            dropped_sockets: count("dropped_sockets"),
        })
    }
}
