//! Simulates a user's actions in a browser tab, and inspects what the tab shows.

use std::path::Path;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::Browser;

/// One tab. Every method panics if it fails, or if the page has thrown an exception.
pub struct Tab<'a> {
    pub(crate) browser: &'a Browser,
    pub(crate) session: String,
}

impl Tab<'_> {
    /// Calls a method of the DevTools protocol.
    pub fn call(&self, method: &str, params: Value) -> Value {
        self.browser.call(&self.session, method, params)
    }

    /// Evaluates a script and returns its awaited value. The script may use the functions of `probes.js`.
    #[track_caller]
    pub fn eval(&self, script: &str) -> Value {
        let expression = format!("{{ {}\n{script} }}", include_str!("probes.js"));
        let mut result = self.call(
            "Runtime.evaluate",
            json!({"expression": expression, "awaitPromise": true, "returnByValue": true}),
        );
        if let Some(details) = result.get("exceptionDetails") {
            panic!("{script:.200}: {}", details["exception"]["description"].as_str().unwrap_or_default());
        }
        result["result"]["value"].take()
    }

    /// Waits until the tab has loaded a page whose path ends with `page`.
    #[track_caller]
    pub fn waits_for_page(&self, page: &str) {
        let expression =
            format!("location.pathname.endsWith({page:?}) && document.readyState === 'complete'");
        let deadline = Instant::now() + Duration::from_secs(90);
        // A script fails if its page is replaced while it runs.
        let evaluate =
            || self.browser.send(&self.session, "Runtime.evaluate", json!({"expression": expression}));
        while evaluate()["result"]["result"]["value"] != true {
            assert!(Instant::now() < deadline, "{page} was not loaded");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits for an element whose text matches a regular expression, and returns the text.
    #[track_caller]
    pub fn sees(&self, selector: &str, pattern: &str) -> String {
        let text = self.eval(&format!("until(() => match({selector:?}, {pattern:?})?.innerText)"));
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until no element matches the selector and the pattern.
    #[track_caller]
    pub fn sees_no(&self, selector: &str, pattern: &str) {
        self.eval(&format!("until(() => !match({selector:?}, {pattern:?}))"));
    }

    /// Waits until the page shows `count` problems. A problem about a full disk is not counted, since the nodes share
    /// this host's disk, which may really be almost full.
    #[track_caller]
    pub fn sees_problems(&self, count: usize) {
        self.sees("h1", "attention");
        let problems =
            "[...document.querySelectorAll('.problems li')].filter(it => !/low on disk/.test(it.innerText))";
        self.eval(&format!("until(() => {problems}.length === {count})"));
    }

    /// Waits for an element that matches the selector and the pattern, and clicks it.
    #[track_caller]
    pub fn click(&self, selector: &str, pattern: &str) {
        self.eval(&format!("until(() => match({selector:?}, {pattern:?})).then(click)"));
    }

    /// Presses keys, such as `/` and `ArrowDown`.
    pub fn press(&self, keys: &[&str]) {
        for &key in keys {
            let code = if key == "Enter" { 13 } else { 0 };
            self.call(
                "Input.dispatchKeyEvent",
                json!({"type": "keyDown", "key": key, "windowsVirtualKeyCode": code}),
            );
            self.eval("settled()");
        }
    }

    /// Types text into the focused element.
    pub fn type_text(&self, text: &str) {
        self.call("Input.insertText", json!({"text": text}));
    }

    /// Replaces the text of a field.
    pub fn fill(&self, selector: &str, text: &str) {
        self.eval(&format!("until(() => match({selector:?}, '')).then(it => (it.focus(), it.select()))"));
        self.type_text(text);
    }

    /// Sends a request with the page's credentials, and returns the HTTP status of the response.
    pub fn status_of(&self, method: &str, path: &str) -> Value {
        self.eval(&format!("statusOf({method:?}, {path:?})"))
    }

    /// Sets the screen size and the colour scheme, which is `light` or `dark`.
    pub fn emulate(&self, width: u32, height: u32, scheme: &str) {
        self.call(
            "Emulation.setDeviceMetricsOverride",
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false}),
        );
        self.call(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
    }

    /// Checks the page's colour contrast and width, and that every control has a name for screen readers.
    #[track_caller]
    pub fn audit(&self) {
        assert_eq!(self.eval("settled().then(visualFaults)"), json!([]));
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        for node in tree["nodes"].as_array().expect("a list") {
            let roles =
                ["link", "button", "textbox", "searchbox", "table", "navigation", "dialog", "heading"];
            assert!(
                roles.iter().all(|role| node["role"]["value"] != *role) || node["name"]["value"] != "",
                "{node}"
            );
        }
        if let Some(file) = std::env::var_os("AXE") {
            self.eval(&std::fs::read_to_string(file).expect("AXE names a file"));
            let run = "axe.run({preload: false}).then(it => it.violations.map(rule => [rule.id, rule.nodes[0].html]))";
            assert_eq!(self.eval(run), json!([]));
        }
    }

    /// Takes a picture of the view, and audits it.
    #[track_caller]
    pub fn screenshot(&self, name: &str) {
        self.picture(&format!("dashboard-{name}"));
        self.audit();
    }

    /// Takes a picture of the view, which is kept if `SCREENSHOTS` names a directory.
    #[track_caller]
    pub fn picture(&self, name: &str) {
        self.eval("settled()");
        let shot = self.call("Page.captureScreenshot", json!({}));
        let png = BASE64_STANDARD.decode(shot["data"].as_str().expect("a picture")).expect("it is base64");
        if let Some(directory) = std::env::var_os("SCREENSHOTS") {
            std::fs::write(Path::new(&directory).join(format!("{name}.png")), png)
                .expect("SCREENSHOTS exists");
        }
    }
}
