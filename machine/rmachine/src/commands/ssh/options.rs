//! Parses the OpenSSH options that appear between the machine's name and the command. docker-machine passes such
//! options on to ssh. Options that match this client's behaviour are accepted. Unsupported options are rejected by
//! name, because ignoring them would change what the command does.

use std::net::{IpAddr, Ipv4Addr};

use machine_control::failure::Failure;
use machine_ssh::Endpoint;

/// The parsed ssh options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    /// Whether to force a terminal (`-t`) or to disable it (`-T`).
    pub(crate) terminal: Option<bool>,
    /// The local port forwards (`-L`).
    pub(crate) tunnels: Vec<Tunnel>,
    /// The remote forwards (`-R`): where the machine listens, and the destination on this workstation.
    pub(crate) remote_tunnels: Vec<(Endpoint, Endpoint)>,
    /// Whether to forward the ssh agent (`-A` or `-a`).
    pub(crate) agent: bool,
    /// The user to log in as (`-l`).
    pub(crate) user: Option<String>,
    /// Whether to run no command, and only forward ports (`-N`).
    pub(crate) no_command: bool,
    /// Whether to ignore standard input (`-n`).
    pub(crate) no_input: bool,
}

/// A local port forward (`-L`). Connections to `listen` on this workstation are forwarded through the machine to
/// `host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tunnel {
    pub(crate) listen: (IpAddr, u16),
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// Flags without a value that change nothing here: compression, verbosity, no forwarding, address families.
const ACCEPTED: &str = "Cqvxk46";
/// The `-o` settings that are ignored. Each is either in effect already, or concerns only the client's own files and
/// timeouts.
const SETTINGS: [&str; 14] = [
    "stricthostkeychecking",
    "userknownhostsfile",
    "globalknownhostsfile",
    "identitiesonly",
    "loglevel",
    "batchmode",
    "passwordauthentication",
    "compression",
    "connecttimeout",
    "connectionattempts",
    "serveraliveinterval",
    "serveralivecountmax",
    "tcpkeepalive",
    "controlmaster",
];

/// Parses the leading options, and returns them with the remaining arguments, which are the command.
pub(crate) fn parse(words: &[String]) -> Result<(Options, &[String]), Failure> {
    let mut options = Options::default();
    let mut rest = words;
    while let Some((word, tail)) = rest.split_first() {
        let Some(flags) = word.strip_prefix('-').filter(|flags| !flags.is_empty()) else { break };
        rest = tail;
        if flags == "-" {
            break;
        }
        let mut flags = flags.chars();
        while let Some(flag) = flags.next() {
            match flag {
                't' => options.terminal = Some(true),
                'T' => options.terminal = Some(false),
                'A' | 'a' => options.agent = flag == 'A',
                'N' => options.no_command = true,
                'n' => options.no_input = true,
                flag if ACCEPTED.contains(flag) => {}
                'L' | 'R' | 'l' | 'o' => {
                    let attached: String = flags.by_ref().collect();
                    let value = if attached.is_empty() {
                        let (value, tail) = rest.split_first().ok_or_else(|| {
                            Failure::new(format!("`-{flag}` of ssh needs a value")).hint(EXAMPLE)
                        })?;
                        rest = tail;
                        value.clone()
                    } else {
                        attached
                    };
                    options.set(flag, &value)?;
                }
                flag => return Err(refuse(&format!("-{flag}"))),
            }
        }
    }
    Ok((options, rest))
}

const EXAMPLE: &str = "as in `rmachine ssh NAME -t -L 8080:localhost:80 COMMAND`";

fn refuse(option: &str) -> Failure {
    Failure::new(format!("this ssh client has no `{option}`")).hint(
        "leave it out; if the word belongs to the command, quote the command, or use OpenSSH: \
         `rmachine ssh-config NAME` prints its settings",
    )
}

impl Options {
    fn set(&mut self, flag: char, value: &str) -> Result<(), Failure> {
        match flag {
            'L' => self.tunnels.push(tunnel(value)?),
            'R' => self.remote_tunnels.push(remote_tunnel(value)?),
            'l' => self.user = Some(value.to_owned()),
            _ => self.set_by_name(value)?,
        }
        Ok(())
    }

    /// Applies `-o Name=Value` or `-o "Name Value"`.
    fn set_by_name(&mut self, setting: &str) -> Result<(), Failure> {
        let (name, value) = setting.split_once(['=', ' ']).unwrap_or((setting, ""));
        let value = value.trim();
        match name.trim().to_lowercase().as_str() {
            "requesttty" => {
                self.terminal = match value {
                    "yes" | "force" => Some(true),
                    "no" => Some(false),
                    _ => None,
                }
            }
            "user" => self.user = Some(value.to_owned()),
            "localforward" => self.tunnels.push(tunnel(&value.replace(' ', ":"))?),
            "remoteforward" => self.remote_tunnels.push(remote_tunnel(&value.replace(' ', ":"))?),
            "forwardagent" if matches!(value, "yes" | "no") => self.agent = value == "yes",
            "exitonforwardfailure" if value == "yes" => {}
            known if SETTINGS.contains(&known) => {}
            _ => return Err(refuse(&format!("-o {setting}"))),
        }
        Ok(())
    }
}

/// Parses `[ADDRESS:]PORT:HOST:PORT`, where an IPv6 address stands in brackets.
fn tunnel(text: &str) -> Result<Tunnel, Failure> {
    let wrong = || {
        Failure::new(format!("`{text}` is not a valid tunnel"))
            .hint("write `-L [ADDRESS:]PORT-HERE:HOST:PORT-THERE`, as in `-L 8080:localhost:80`")
    };
    let parts = split(text).ok_or_else(wrong)?;
    let port = |text: &str| text.parse::<u16>().ok();
    let (address, here, host, there) = match &parts[..] {
        [here, host, there] => (IpAddr::V4(Ipv4Addr::LOCALHOST), port(here), host, port(there)),
        [address, here, host, there] => {
            let address = match address.as_str() {
                "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
                "" | "*" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
                address => address.parse().map_err(|_| wrong())?,
            };
            (address, port(here), host, port(there))
        }
        _ => return Err(wrong()),
    };
    match (here, there) {
        (Some(here), Some(there)) if there != 0 && !host.is_empty() => {
            Ok(Tunnel { listen: (address, here), host: host.clone(), port: there })
        }
        _ => Err(wrong()),
    }
}

/// Parses `[ADDRESS:]PORT:HOST:PORT`, where either end may be the path of a socket instead.
fn remote_tunnel(text: &str) -> Result<(Endpoint, Endpoint), Failure> {
    let endpoint = |parts: &[String]| match parts {
        [path] if path.contains('/') => Some(Endpoint::Socket(path.into())),
        [port] => Some(Endpoint::Port("localhost".into(), port.parse().ok()?)),
        [host, port] => Some(Endpoint::Port(host.clone(), port.parse().ok()?)),
        _ => None,
    };
    let both = || {
        let parts = split(text)?;
        let local_parts = if parts.last()?.contains('/') { 1 } else { 2 };
        let (remote, local) = parts.split_at(parts.len().checked_sub(local_parts)?);
        let local = endpoint(local)
            .filter(|it| !matches!(it, Endpoint::Port(host, port) if host.is_empty() || *port == 0));
        endpoint(remote).zip(local)
    };
    both().ok_or_else(|| {
        Failure::new(format!("`-R {text}` is not a valid tunnel"))
            .hint("write `-R [ADDRESS:]PORT-THERE:HOST:PORT-HERE`, as in `-R 9000:localhost:9000`")
    })
}

/// Splits at the colons outside brackets, and removes the brackets.
fn split(text: &str) -> Option<Vec<String>> {
    let mut parts = vec![String::new()];
    let mut inside = false;
    for c in text.chars() {
        match c {
            '[' if !inside => inside = true,
            ']' if inside => inside = false,
            ':' if !inside => parts.push(String::new()),
            c => parts.last_mut()?.push(c),
        }
    }
    (!inside).then_some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn options_end_where_the_command_begins() {
        let line = words("-tC -o StrictHostKeyChecking=no docker run -t x");
        let (options, command) = parse(&line).expect("known options");
        assert_eq!((options.terminal, command), (Some(true), &words("docker run -t x")[..]));
        let line = words("-- -t x");
        assert_eq!(parse(&line).expect("an end of options").1, words("-t x"));
        let line = words("-Nl root -L8080:localhost:80");
        let (options, command) = parse(&line).expect("known options");
        assert!(options.no_command && options.user.as_deref() == Some("root") && command.is_empty());
        assert_eq!(options.tunnels.len(), 1);
    }

    #[test]
    fn what_this_client_cannot_do_is_refused_by_name() {
        for (line, named) in [
            ("-X ls", "-X"),
            ("-D 1080", "-D"),
            ("-R 1080", "-R"),
            ("-o ProxyJump=x ls", "-o ProxyJump=x"),
            ("-L", "-L"),
        ] {
            let failure = parse(&words(line)).expect_err(line);
            assert!(failure.message.contains(named) && !failure.hint.is_empty(), "{}", failure.message);
        }
    }

    #[test]
    fn remote_tunnels_join_ports_and_sockets() {
        let shown = |text: &str| remote_tunnel(text).map(|(remote, local)| format!("{remote} {local}")).ok();
        for (text, expected) in [
            ("9000:localhost:80", "localhost:9000 localhost:80"),
            ("[::]:0:[::1]:80", "[::]:0 [::1]:80"),
            ("9000:/run/s", "localhost:9000 /run/s"),
            ("/tmp/a:db:5432", "/tmp/a db:5432"),
            ("/tmp/a:./b", "/tmp/a ./b"),
        ] {
            assert_eq!(shown(text).as_deref(), Some(expected));
        }
        for bad in ["", "80", "80:80", "/a", "x:db:80", "1:db:0", "1::2", "a:1:2:db:3"] {
            assert_eq!(shown(bad), None, "{bad}");
        }
        let agent = |line| parse(&words(line)).expect(line).0.agent;
        assert_eq!(["-A", "-Aa", "-o ForwardAgent=yes", "-t"].map(agent), [true, false, true, false]);
    }

    #[test]
    fn tunnels_listen_on_loopback_by_default() {
        let shown = |text: &str| {
            tunnel(text).map(|it| format!("{}:{} {} {}", it.listen.0, it.listen.1, it.host, it.port)).ok()
        };
        assert_eq!(shown("8080:localhost:80").as_deref(), Some("127.0.0.1:8080 localhost 80"));
        assert_eq!(shown("0.0.0.0:8080:10.0.0.1:80").as_deref(), Some("0.0.0.0:8080 10.0.0.1 80"));
        assert_eq!(shown("[::1]:8080:[fe80::1]:80").as_deref(), Some("::1:8080 fe80::1 80"));
        for bad in ["", "80", "8080:80", "x:localhost:80", "1:localhost:0", "1::2", "[1:a:2"] {
            assert_eq!(shown(bad), None, "{bad}");
        }
    }
}
