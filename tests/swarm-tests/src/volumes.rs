//! Lists and moves the volumes of a swarm through a manager's fleet API.

use serde_json::Value;

use crate::{Node, eventually};

impl Node {
    /// Returns this manager's status of the volume with a name, or null.
    #[must_use]
    pub fn volume(&self, name: &str) -> Value {
        let answer = self.shell(&curl("GET", "volumes"));
        let listed: Value = serde_json::from_slice(&answer.stdout).unwrap_or_default();
        let mut volumes = listed["volumes"].as_array().into_iter().flatten();
        volumes.find(|volume| volume["name"] == name).cloned().unwrap_or_default()
    }

    /// Returns what `rmachine status` would say about replicas that lack their data, as JSON.
    #[must_use]
    pub fn volume_notes(&self) -> String {
        let listed: Value = serde_json::from_str(&self.must(&curl("GET", "volumes"))).unwrap_or_default();
        listed["notes"].to_string()
    }

    /// Asks this manager to move a volume, as soon as the volume's machine has reported it.
    pub fn begin_move(&self, name: &str, to: &Node) {
        let volume = self.wait_for_volume(name, |volume| volume["origin"] == "marked");
        let path = format!("volumes/{}/move", volume["id"].as_str().unwrap_or_default());
        self.must(&format!(r#"{} -d '{{"to": "{}"}}'"#, curl("POST", &path), to.name));
    }

    /// Asks this manager to give up a volume's transfer.
    pub fn cancel_move(&self, name: &str) {
        let path = format!("volumes/{}/transfer", self.volume(name)["id"].as_str().unwrap_or_default());
        self.must(&curl("DELETE", &path));
    }

    /// Asks this manager to forget a volume, as soon as no task runs on it.
    pub fn forget_volume(&self, name: &str) {
        let path = format!("volumes/{}", self.volume(name)["id"].as_str().unwrap_or_default());
        self.wait_for(&format!("{} >&2", curl("DELETE", &path)), "");
    }

    /// Waits until a volume's transfer has ended.
    ///
    /// # Errors
    /// Returns the reason why the transfer has failed.
    pub fn end_of_move(&self, name: &str) -> Result<(), String> {
        let volume = self.wait_for_volume(name, |volume| {
            volume["transfer"].is_null() || volume["transfer"]["phase"] == "failed"
        });
        volume["transfer"]["error"].as_str().map_or(Ok(()), |error| Err(error.to_owned()))
    }

    /// Waits until a volume's status meets a condition, and returns that status.
    #[track_caller]
    pub fn wait_for_volume(&self, name: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut volume = Value::Null;
        eventually("the volume has the expected status", || {
            volume = self.volume(name);
            if !volume.is_null() && condition(&volume) { Ok(()) } else { Err(volume.to_string()) }
        });
        volume
    }
}

/// Returns a command that calls fleet's API on a hosted or on a standalone node.
fn curl(method: &str, path: &str) -> String {
    let socket = "$(ls /run/fleet.sock /run/docker/swarm/fleet.sock 2>/dev/null)";
    format!("curl -sS --fail-with-body --unix-socket {socket} -X {method} http://fleet/fleet/v1/{path}")
}
