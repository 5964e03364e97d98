//! Users of a lab's cluster, each with a home and a storage path of its own on some node.

use crate::{Node, built};

/// The shell commands that give a user the current Docker client, with Compose and buildx.
pub const CURRENT_DOCKER: &str = "clients=$(dirname $(realpath $(command -v docker-current))); PATH=$clients:$PATH; \
    unset DOCKER_BUILDKIT; mkdir -p ~/.docker; ln -sfn $clients/cli-plugins ~/.docker/cli-plugins";

/// A user of the cluster. The user's commands find rmachine in `PATH`, and the credential's directory in `$KEYS`.
pub struct User<'a> {
    pub desk: &'a Node,
    pub name: &'a str,
}

/// Gets an administrator's token from a manager's socket, as the manual describes for a cluster without administrators.
#[must_use]
pub fn first_token(manager: &Node, name: &str) -> String {
    let body = format!(r#"{{"name":"{name}","role":"admin"}}"#);
    let answer = manager.must(&format!(
        "curl -fsS --unix-socket /run/fleet.sock -d '{body}' http://fleet/fleet/v1/access/users"
    ));
    answer.trim_matches('"').to_owned()
}

impl<'a> User<'a> {
    /// Logs in with a token. The cluster is called `prod` in the user's storage path.
    #[must_use]
    pub fn log_in(desk: &'a Node, name: &'a str, token: &str) -> Self {
        desk.must(&format!("mkdir -p bin users/{name}; ln -sf {:?} bin", built("rmachine")));
        let user = Self { desk, name };
        user.must(&format!("RMACHINE_TOKEN={token} rmachine cluster login --name prod"));
        user
    }

    /// Adds a user with these flags, who logs in on the same node.
    #[must_use]
    pub fn add(&self, name: &'a str, flags: &str) -> Self {
        Self::log_in(self.desk, name, &self.must(&format!("rmachine cluster user add prod {name} {flags}")))
    }

    /// Wraps a shell command so that it runs as this user on the user's node.
    #[must_use]
    pub fn line(&self, line: &str) -> String {
        format!("set -e; cd users/{}; export HOME=$PWD KEYS=$PWD/.rmachine/clusters/prod; {line}", self.name)
    }

    /// Runs a command of this user that must succeed, like [`Node::must`].
    #[track_caller]
    pub fn must(&self, line: &str) -> String {
        self.desk.must(&self.line(line))
    }

    /// Runs a command of this user that must fail, like [`Node::refuses`].
    #[track_caller]
    pub fn refuses(&self, line: &str, message: &str) {
        self.desk.refuses(&self.line(line), message);
    }

    /// Repeats a command of this user until it prints `expected`, like [`Node::wait_for`].
    #[track_caller]
    pub fn wait_for(&self, line: &str, expected: &str) {
        self.desk.wait_for(&self.line(line), expected);
    }
}
