//! Parses the command line of `ssh` and its configuration files. If a keyword has several values, the first one wins.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::{ArgAction, Parser};

/// The supported keywords with their supported values. An empty string allows any value.
const KEYWORDS: &[(&str, &str)] = &[
    ("batchmode", "yes no"),
    ("compression", "yes no"),
    ("connecttimeout", ""),
    ("globalknownhostsfile", ""),
    ("hostkeyalias", ""),
    ("hostname", ""),
    ("identitiesonly", "yes no"),
    ("identityfile", ""),
    ("localforward", ""),
    ("loglevel", "quiet fatal error info"),
    ("port", ""),
    ("remoteforward", ""),
    ("serveralivecountmax", ""),
    ("serveraliveinterval", ""),
    ("stricthostkeychecking", "yes no off ask accept-new"),
    ("user", ""),
    ("userknownhostsfile", ""),
    // These options are accepted with the values that match the client's fixed behaviour.
    ("checkhostip", "no"),
    ("controlmaster", "no"),
    ("controlpath", "none"),
    ("exitonforwardfailure", "yes"),
    ("forwardagent", "no"),
    ("forwardx11", "no"),
    ("kbdinteractiveauthentication", "no"),
    ("passwordauthentication", "no"),
    ("preferredauthentications", "publickey"),
    ("pubkeyauthentication", "yes"),
];

/// Log in to another machine with a key
#[derive(Debug, Parser)]
#[command(name = "ssh", version, args_override_self = true)]
pub(crate) struct Call {
    /// Log in as this user
    #[arg(short = 'l')]
    user: Option<String>,
    /// Connect to this port
    #[arg(short)]
    port: Option<String>,
    /// Use this private key
    #[arg(short, value_name = "FILE")]
    identity: Vec<String>,
    /// Read this file in place of ~/.ssh/config and /etc/ssh/ssh_config
    #[arg(short = 'F')]
    file: Option<String>,
    /// Set an option, using a keyword of the configuration file
    #[arg(short, value_name = "KEYWORD=VALUE")]
    option: Vec<String>,
    /// Forward a local port
    #[arg(short = 'L', value_name = "[ADDRESS:]PORT:HOST:PORT")]
    local: Vec<String>,
    /// Forward a port of the server
    #[arg(short = 'R', value_name = "[ADDRESS:]PORT:HOST:PORT")]
    remote: Vec<String>,
    /// Run no command
    #[arg(short = 'N')]
    pub(crate) no_command: bool,
    /// Do not read standard input
    #[arg(short)]
    pub(crate) no_input: bool,
    /// Request a terminal; repeat to request it even without a local terminal
    #[arg(short, action = ArgAction::Count)]
    pub(crate) terminal: u8,
    /// Do not request a terminal
    #[arg(short = 'T')]
    pub(crate) no_terminal: bool,
    /// Compress
    #[arg(short = 'C')]
    compress: bool,
    /// Print no warnings
    #[arg(short)]
    quiet: bool,
    /// Disable X11 and agent forwarding (always disabled)
    #[arg(short = 'x', short_alias = 'a')]
    no_x11: bool,
    /// HOST, USER@HOST or ssh://USER@HOST:PORT
    destination: String,
    /// Command to run [default: a shell]
    #[arg(trailing_var_arg = true)]
    pub(crate) command: Vec<String>,
}

/// The client's configuration, as pairs of a lower-case keyword and its value.
#[derive(Default)]
pub(crate) struct Settings {
    entries: Vec<(String, String)>,
}

impl Settings {
    pub(crate) fn read(call: &Call) -> Result<Self> {
        let (login, port) = match call.destination.strip_prefix("ssh://") {
            Some(rest) if !rest.ends_with(']') => rest.rsplit_once(':').unwrap_or((rest, "")),
            rest => (rest.unwrap_or(&call.destination), ""),
        };
        let (user, host) = login.rsplit_once('@').unwrap_or(("", login));
        let host = host.trim_matches(['[', ']']);
        let mut settings = Self::default();
        settings.add("user", &call.user);
        settings.add("port", &call.port);
        settings.add("identityfile", &call.identity);
        settings.add("localforward", &call.local);
        settings.add("remoteforward", &call.remote);
        settings.add("compression", call.compress.then_some("yes"));
        settings.add("loglevel", call.quiet.then_some("quiet"));
        for option in &call.option {
            settings.parse(option, host, "-o")?;
        }
        settings.add("user", [user]);
        settings.add("port", [port]);
        match call.file.as_deref() {
            Some("none") => {}
            Some(file) => settings.parse(&text_input::read(file).context(file.to_owned())?, host, file)?,
            None => {
                for file in ["~/.ssh/config", "/etc/ssh/ssh_config"] {
                    settings.parse(&crate::read_optional(&crate::expand(file)?)?, host, file)?;
                }
            }
        }
        settings.add("hostname", [host]);
        settings.add("user", [crate::own_account()?.name]);
        settings.add("userknownhostsfile", ["~/.ssh/known_hosts"]);
        settings.add("globalknownhostsfile", ["/etc/ssh/ssh_known_hosts"]);
        Ok(settings)
    }

    fn add(&mut self, keyword: &str, values: impl IntoIterator<Item = impl Into<String>>) {
        let values = values.into_iter().map(Into::into).filter(|value: &String| !value.is_empty());
        self.entries.extend(values.map(|value| (keyword.to_owned(), value)));
    }

    fn parse(&mut self, text: &str, host: &str, source: &str) -> Result<()> {
        let separators = [' ', '\t', '='];
        let mut applies = true;
        for (number, line) in
            (1..).zip(text.lines().map(str::trim)).filter(|(_, it)| !it.is_empty() && !it.starts_with('#'))
        {
            let (keyword, value) = line.split_once(separators).unwrap_or((line, ""));
            let keyword = keyword.to_lowercase();
            let value = value.trim_start_matches(separators).trim_matches('"');
            if keyword == "host" {
                applies = crate::matches(value.split_whitespace(), host);
            } else if applies || keyword == "match" {
                let allows = |values: &str| {
                    values.is_empty() || values.split(' ').any(|it| it.eq_ignore_ascii_case(value))
                };
                let is_known = KEYWORDS.iter().any(|(known, values)| *known == keyword && allows(values));
                let value = value.replace("%h", host);
                ensure!(
                    is_known && !value.contains('%'),
                    "{source} line {number}: `{line}` is not supported"
                );
                self.add(&keyword, [value]);
            }
        }
        Ok(())
    }

    pub(crate) fn all(&self, keyword: &'static str) -> impl Iterator<Item = &str> {
        self.entries.iter().filter(move |(known, _)| known == keyword).map(|(_, value)| value.as_str())
    }

    /// Returns the value of a keyword, or an empty string if it is not set.
    pub(crate) fn get(&self, keyword: &'static str) -> &str {
        self.all(keyword).next().unwrap_or_default()
    }

    pub(crate) fn is(&self, keyword: &'static str, value: &str) -> bool {
        self.get(keyword).eq_ignore_ascii_case(value)
    }

    pub(crate) fn number(&self, keyword: &'static str) -> Result<Option<u16>> {
        let parse =
            |text: &str| text.parse().context(format!("{keyword}: `{text}` is not a number up to 65535"));
        self.all(keyword).next().map(parse).transpose()
    }

    pub(crate) fn seconds(&self, keyword: &'static str) -> Result<Option<Duration>> {
        Ok(self
            .number(keyword)?
            .filter(|seconds| *seconds > 0)
            .map(|seconds| Duration::from_secs(seconds.into())))
    }

    pub(crate) fn warn(&self, message: &str) {
        if self.is("loglevel", "") || self.is("loglevel", "info") {
            eprintln!("Warning: {message}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_value_of_the_matching_blocks_counts() {
        let text =
            "Host db\n ProxyJump a\nHost web* !web2\n Port=2222\n HostName %h.test\nHost *\n Port 22\n";
        let read = |host| {
            let mut settings = Settings::default();
            let parsed = settings.parse(text, host, "config");
            parsed.map_or_else(
                |error| error.to_string(),
                |()| format!("{}:{}", settings.get("hostname"), settings.get("port")),
            )
        };
        assert_eq!(
            ["web1", "web2", "db"].map(read),
            ["web1.test:2222", ":22", "config line 2: `ProxyJump a` is not supported"]
        );
    }
}
