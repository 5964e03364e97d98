//! Checks that an applied config has left a user able to log in by ssh.

use std::io;
use std::net::{IpAddr, SocketAddr};

use etc_files::{Files, sshd};
use hostos_config::Config;

use crate::accounts::Accounts;
use crate::homes::KEYS;
use crate::root::Root;

const SOCKET: &str = "sshd.socket";

/// An ssh login with a key of the config.
pub(crate) struct Login<'a> {
    pub(crate) user: &'a str,
    client: IpAddr,
    server: SocketAddr,
}

impl<'a> Login<'a> {
    /// Creates a login over the connection that the variable `SSH_CONNECTION` describes with this text.
    pub(crate) fn over(user: &'a str, connection: &str) -> Option<Self> {
        let [client, _, server, port] = Vec::from_iter(connection.split_whitespace())[..] else {
            return None;
        };
        let address = |text: &str| Some(text.split('%').next()?.parse::<IpAddr>().ok()?.to_canonical());
        Some(Self {
            user,
            client: address(client)?,
            server: SocketAddr::new(address(server)?, port.parse().ok()?),
        })
    }

    /// Returns the reason if the login would be refused.
    pub(super) fn check(&self, config: &Config, root: &Root) -> Result<(), String> {
        let accounts =
            Accounts::read(root, 0).map_err(|error| format!("the accounts are unreadable: {error}"))?;
        let user = accounts.user(self.user).ok_or("the account does not exist")?;
        let shell = accounts.shell(self.user);
        if shell.ends_with("/nologin") || shell.ends_with("/false") {
            return Err(format!("the account's shell is {shell}"));
        }
        if !shell.is_empty()
            && !root.find(shell).is_ok_and(|it| it.is_some_and(|it| matches!(it.kind(), Ok(Some(_)))))
        {
            return Err(format!("the account's shell {shell} does not exist"));
        }
        let keys = format!("{}/{KEYS}", user.home);
        if Tree(root).read(&keys).unwrap_or_default().trim().is_empty() {
            return Err(format!("{keys} has no key"));
        }
        let settings = sshd::Config::read(&Tree(root), sshd::PATH);
        if let Some(problem) = &settings.error {
            return Err(problem.to_string());
        }
        let groups = accounts.groups_of(&user);
        let client = sshd::Client {
            user: self.user,
            uid: user.uid,
            groups: &groups,
            address: self.client,
            server: self.server,
        };
        if let Some(keyword) = settings.settings(&client).refusal(&client) {
            return Err(format!("{keyword} in sshd_config forbids it"));
        }
        self.check_socket(config, &settings)?;
        self.check_firewall(config, root)
    }

    fn check_firewall(&self, config: &Config, root: &Root) -> Result<(), String> {
        let program = if self.client.is_ipv6() { "ip6tables" } else { "iptables" };
        let unit = format!("{program}-restore.service");
        let path = format!("/var/lib/{program}/rules-save");
        let is_loaded = config.systemd.units.iter().any(|it| it.name == unit && it.enabled == Some(true));
        let text = Tree(root).read(&path).unwrap_or_default();
        // Rules that cannot be loaded are replaced by rules that admit ssh.
        let rules = iptables_rules::parse(&text, self.client.is_ipv6(), &|name| name.to_owned());
        if is_loaded && rules.is_ok_and(|rules| rules.blocks(self.client, self.server)) {
            return Err(format!("{path} blocks connections from {} to {}", self.client, self.server));
        }
        Ok(())
    }

    fn check_socket(&self, config: &Config, settings: &sshd::Config) -> Result<(), String> {
        let is_off =
            |name: &str| config.systemd.units.iter().any(|it| it.name == name && it.mask == Some(true));
        let socket = config.systemd.units.iter().find(|unit| unit.name == SOCKET);
        let has_service =
            config.systemd.units.iter().any(|it| it.name == "sshd.service" && it.enabled == Some(true));
        let has_no_socket = is_off(SOCKET) || socket.is_some_and(|unit| unit.enabled == Some(false));
        if is_off("sshd.service") || has_no_socket && !has_service {
            return Err("the config turns the ssh server off".to_owned());
        }
        let mut addresses = settings.listen().unwrap_or_else(|| vec![SocketAddr::from(([0; 4], 22))]);
        let drop_ins =
            socket.into_iter().flat_map(|unit| &unit.dropins).filter_map(|it| it.contents.as_deref());
        let texts = socket.and_then(|unit| unit.contents.as_deref()).into_iter().chain(drop_ins);
        for value in texts.flat_map(str::lines).filter_map(|line| line.trim().strip_prefix("ListenStream=")) {
            if value.is_empty() {
                addresses.clear();
            }
            addresses.extend(
                value.parse().ok().or(value.parse().ok().map(|port| SocketAddr::from(([0; 4], port)))),
            );
        }
        let is_server = |it: &SocketAddr| {
            *it == self.server || it.ip().is_unspecified() && it.port() == self.server.port()
        };
        if addresses.iter().any(is_server) {
            Ok(())
        } else {
            Err(format!("nothing would listen on {}", self.server))
        }
    }
}

/// The files below a root.
struct Tree<'a>(&'a Root);

impl Files for Tree<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        let bytes = self.0.read(path)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        let Some(found) = self.0.find(&format!("{directory}/."))? else { return Ok(Vec::new()) };
        Ok(found.names()?.iter().map(|name| name.to_string_lossy().into_owned()).collect())
    }
}
