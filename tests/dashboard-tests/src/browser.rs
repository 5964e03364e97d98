//! Runs the browser and speaks its protocol, which is zero-terminated JSON messages on file descriptors 3 and 4.

use std::cell::{Cell, RefCell};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use serde_json::{Value, json};
use swarm_tests::Node;

use crate::Tab;

/// The command that starts Chromium. Its sandbox is disabled because these tests run as root, for whom the sandbox does
/// not work.
const START: &str = "exec chromium --headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-sync \
    --disable-background-networking --disable-component-update --disable-dev-shm-usage --disable-extensions \
    --no-startup-window --hide-scrollbars --user-data-dir=profile --remote-debugging-pipe \"$@\" \
    3<&0 4>&1 >chromium.log 2>&1";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A Chromium process with a home directory of its own. The process ends when this value is dropped.
pub struct Browser {
    process: Child,
    messages: Receiver<Value>,
    last_id: Cell<u64>,
    /// Uncaught exceptions and violations of the content security policy, in any tab.
    errors: RefCell<Vec<Value>>,
    failed_requests: RefCell<Vec<String>>,
}

impl Browser {
    /// Starts the browser in a node's network, without a tab.
    #[must_use]
    pub fn start(node: &Node) -> Self {
        let mut command = Self::command(node.dir());
        Self::connect(node.inside(|| command.spawn()).expect("sh starts"))
    }

    /// Starts a browser that can reach no host, for pages that are files.
    #[must_use]
    pub fn start_offline(home: &Path) -> Self {
        Self::connect(
            Self::command(home).arg("--host-resolver-rules=MAP * ~NOTFOUND").spawn().expect("sh starts"),
        )
    }

    fn command(home: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).current_dir(home).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", home).env("TMPDIR", home);
        command
    }

    fn connect(mut process: Child) -> Self {
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            output
                .split(0)
                .map_while(|it| serde_json::from_slice(&it.ok()?).ok())
                .all(|it| sender.send(it).is_ok())
        });
        Self {
            process,
            messages,
            last_id: Cell::new(0),
            errors: RefCell::default(),
            failed_requests: RefCell::default(),
        }
    }

    /// Opens a tab in front of the others.
    pub fn open(&self, url: &str) -> Tab<'_> {
        let target = self.call("", "Target.createTarget", json!({"url": "about:blank"}));
        let attached =
            self.call("", "Target.attachToTarget", json!({"targetId": target["targetId"], "flatten": true}));
        let tab =
            Tab { browser: self, session: attached["sessionId"].as_str().expect("a session").to_owned() };
        tab.call("Runtime.enable", json!({}));
        tab.call("Log.enable", json!({}));
        tab.emulate(1360, 860, "light");
        tab.call("Page.navigate", json!({"url": url}));
        tab
    }

    /// Returns the URLs that any tab has failed to load.
    pub fn failed_requests(&self) -> Vec<String> {
        self.failed_requests.borrow().clone()
    }

    pub(crate) fn call(&self, session: &str, method: &str, params: Value) -> Value {
        let mut response = self.send(session, method, params);
        assert!(response["error"].is_null(), "{method}: {response}");
        response["result"].take()
    }

    /// Sends a request, and returns the response, which has either a result or an error.
    pub(crate) fn send(&self, session: &str, method: &str, params: Value) -> Value {
        let id = self.last_id.replace(self.last_id.get() + 1);
        let request = json!({"id": id, "sessionId": session, "method": method, "params": params});
        let mut input = self.process.stdin.as_ref().expect("it is piped");
        input.write_all(format!("{request}\0").as_bytes()).expect("Chromium runs");
        loop {
            let message =
                self.messages.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{method}: {error}"));
            if message["id"] == id {
                assert!(self.errors.borrow().is_empty(), "{}", json!(*self.errors.borrow()));
                return message;
            }
            let entry = &message["params"]["entry"];
            if entry["source"] == "network" {
                self.failed_requests.borrow_mut().extend(entry["url"].as_str().map(str::to_owned));
            }
            if message["method"] == "Runtime.exceptionThrown" || entry["source"] == "security" {
                self.errors.borrow_mut().push(message);
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
