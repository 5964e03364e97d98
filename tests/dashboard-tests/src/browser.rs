//! Runs the browser and speaks its protocol, which is zero-terminated JSON messages on file descriptors 3 and 4.

use std::cell::{Cell, RefCell};
use std::io::{BufRead as _, BufReader, Write as _};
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
    --no-startup-window --hide-scrollbars --user-data-dir=profile --remote-debugging-pipe 3<&0 4>&1 >chromium.log 2>&1";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A Chromium process that uses a test node's directory as its home directory. The process ends when this value is
/// dropped.
pub struct Browser {
    process: Child,
    messages: Receiver<Value>,
    last_id: Cell<u64>,
    /// Uncaught exceptions and violations of the content security policy, in any tab.
    errors: RefCell<Vec<Value>>,
}

impl Browser {
    /// Starts the browser without a tab.
    #[must_use]
    pub fn start(node: &Node) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", START]).current_dir(node.dir()).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", node.dir()).env("TMPDIR", node.dir());
        let mut process = node.inside(|| command.spawn()).expect("sh starts");
        let output = BufReader::new(process.stdout.take().expect("it is piped"));
        let (sender, messages) = channel();
        std::thread::spawn(move || {
            output
                .split(0)
                .map_while(|it| serde_json::from_slice(&it.ok()?).ok())
                .all(|it| sender.send(it).is_ok())
        });
        Self { process, messages, last_id: Cell::new(0), errors: RefCell::default() }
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

    pub(crate) fn call(&self, session: &str, method: &str, params: Value) -> Value {
        let id = self.last_id.replace(self.last_id.get() + 1);
        let request = json!({"id": id, "sessionId": session, "method": method, "params": params});
        let mut input = self.process.stdin.as_ref().expect("it is piped");
        input.write_all(format!("{request}\0").as_bytes()).expect("Chromium runs");
        loop {
            let mut message =
                self.messages.recv_timeout(TIMEOUT).unwrap_or_else(|error| panic!("{method}: {error}"));
            if message["id"] == id {
                assert!(message["error"].is_null(), "{method}: {message}");
                assert!(self.errors.borrow().is_empty(), "{}", json!(*self.errors.borrow()));
                return message["result"].take();
            }
            if message["method"] == "Runtime.exceptionThrown"
                || message["params"]["entry"]["source"] == "security"
            {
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
