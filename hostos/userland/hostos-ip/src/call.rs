//! Parses `ip [FLAGS] OBJECT [VERB] [ARGUMENTS]`. Words may be abbreviated as in iproute2.

use std::net::IpAddr;

use crate::IpError;
use crate::change::Verb;

/// The kind of object that the command acts on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Object {
    Address,
    Link,
    Neighbour,
    Route,
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    OneLine,
    Brief,
    Json,
    BriefJson,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    Four,
    Six,
}

/// A parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) object: Object,
    pub(crate) form: Form,
    pub(crate) family: Option<Family>,
    pub(crate) dev: Option<String>,
    pub(crate) statistics: bool,
    /// The bridge or bond whose ports to show.
    pub(crate) master: Option<String>,
    /// Whether to show only secondary (true) or only primary (false) addresses.
    pub(crate) secondary: Option<bool>,
    /// Whether to show only links that are up.
    pub(crate) up: bool,
    /// The scope of the addresses to show.
    pub(crate) scope: Option<String>,
    /// The kind of the links to show.
    pub(crate) kind: Option<String>,
    /// The destination of the routes to show: `default` or a network.
    pub(crate) to: Option<String>,
    /// The address of `ip route get`.
    pub(crate) get: Option<IpAddr>,
    /// The routing table to show, or 0 for all tables.
    pub(crate) table: u32,
    /// The verb and the arguments of a command that changes something.
    pub(crate) change: Option<(Verb, Vec<String>)>,
}

const DEFAULT_TABLE: u32 = 253;
pub(crate) const MAIN_TABLE: u32 = 254;
pub(crate) const LOCAL_TABLE: u32 = 255;
const USAGE: &str =
    "Usage: ip [ -4 | -6 ] [ -s ] [ -o | -br | -j ] { addr | link | route | neigh } [ show ] [ dev NAME ]
       ip link { add | set | delete } ...
       ip addr { add | replace | delete | flush } ...
       ip route { add | replace | delete | get } ...";

impl Call {
    pub(crate) fn parse(words: &[String]) -> Result<Self, IpError> {
        let usage = |text: &str| IpError::Usage(text.to_owned());
        let mut call = Self {
            object: Object::Address,
            form: Form::Text,
            family: None,
            dev: None,
            statistics: false,
            master: None,
            secondary: None,
            up: false,
            scope: None,
            kind: None,
            to: None,
            get: None,
            table: MAIN_TABLE,
            change: None,
        };
        let mut words = words.iter().map(String::as_str).peekable();
        let mut one_line = false;
        let mut brief = false;
        let mut json = false;
        while let Some(flag) = words.next_if(|word| word.starts_with('-')) {
            match flag.trim_start_matches('-') {
                "4" => call.family = Some(Family::Four),
                "6" => call.family = Some(Family::Six),
                "f" | "family" => match words.next() {
                    Some("inet") => call.family = Some(Family::Four),
                    Some("inet6") => call.family = Some(Family::Six),
                    _ => return Err(usage("the families are inet and inet6")),
                },
                "s" | "stats" | "statistics" => call.statistics = true,
                "o" | "oneline" => one_line = true,
                "br" | "brief" => brief = true,
                "j" | "json" => json = true,
                // These options only affect presentation, and are ignored.
                "c" | "color" | "color=never" | "color=auto" | "p" | "pretty" | "N" | "Numeric" => {}
                other => return Err(usage(&format!("Option \"-{other}\" is unknown, try \"ip -help\"."))),
            }
        }
        call.form = match (json, brief, one_line) {
            (true, true, _) => Form::BriefJson,
            (true, false, _) => Form::Json,
            (_, true, _) => Form::Brief,
            (_, _, true) => Form::OneLine,
            _ => Form::Text,
        };
        let object = words.next().ok_or_else(|| usage(USAGE))?;
        call.object = [
            ("address", Object::Address),
            ("link", Object::Link),
            ("route", Object::Route),
            ("neighbor", Object::Neighbour),
            ("neighbour", Object::Neighbour),
        ]
        .into_iter()
        .find(|(name, _)| name.starts_with(object))
        .map(|(_, object)| object)
        .ok_or_else(|| match object {
            "help" => usage(USAGE),
            _ => usage(&format!(
                "Object \"{object}\" is not supported by this `ip`: there are addr, link, route and neigh"
            )),
        })?;
        if call.statistics && !matches!(call.object, Object::Link | Object::Address) {
            return Err(usage("Option \"-s\" is supported for link and addr only."));
        }
        let subcommand = words.peek().copied().unwrap_or("show");
        // `ip link s NAME` shows, and `ip link s NAME up` sets.
        let is_set = call.object == Object::Link
            && subcommand == "s"
            && words.clone().skip(1).filter(|it| *it != "dev").count() > 1;
        if !is_set && ["show", "list", "lst", "ls"].iter().any(|name| name.starts_with(subcommand)) {
            words.next();
        } else if call.object == Object::Route && "get".starts_with(subcommand) {
            words.next();
            let word = match words.next() {
                Some("to") => words.next(),
                word => word,
            };
            let address = word.map(|word| word.split('/').next().unwrap_or(word));
            // Scripts write `ip route get 1` for 1.0.0.0.
            let address = address.and_then(|word| {
                (0..4).find_map(|count| format!("{word}{}", ".0".repeat(count)).parse().ok())
            });
            call.get = Some(address.ok_or_else(|| usage("`ip route get` wants an address"))?);
        } else if let Some(verb) = Verb::parse(call.object, subcommand) {
            call.change = Some((verb, words.skip(1).map(str::to_owned).collect()));
            return Ok(call);
        } else if ["add", "append", "change", "delete", "flush", "replace", "restore", "save", "set"]
            .iter()
            .any(|name| name.starts_with(subcommand))
            && subcommand.len() > 1
        {
            return Err(usage(&format!("Command \"{subcommand}\" is not supported by this `ip`.\n{USAGE}")));
        }
        call.filters(words)?;
        Ok(call)
    }

    fn filters<'w>(&mut self, mut words: impl Iterator<Item = &'w str>) -> Result<(), IpError> {
        let missing = |word: &str| IpError::Usage(format!("`{word}` wants a word behind it"));
        while let Some(word) = words.next() {
            let mut value = || words.next().map(ToOwned::to_owned).ok_or_else(|| missing(word));
            match word {
                "dev" => self.dev = Some(value()?),
                "master" if matches!(self.object, Object::Link | Object::Address) => {
                    self.master = Some(value()?)
                }
                "primary" | "secondary" if self.object == Object::Address => {
                    self.secondary = Some(word == "secondary")
                }
                "up" => self.up = true,
                "scope" => self.scope = Some(value()?),
                "type" => self.kind = Some(value()?),
                "table" => {
                    self.table = match value()?.as_str() {
                        "all" | "0" => 0,
                        "main" => MAIN_TABLE,
                        "local" => LOCAL_TABLE,
                        "default" => DEFAULT_TABLE,
                        number => number.parse().map_err(|_| {
                            IpError::Usage(format!(
                                "argument \"{number}\" is wrong: table id value is invalid"
                            ))
                        })?,
                    }
                }
                "to" | "exact" if self.object == Object::Route => self.to = Some(value()?),
                other if self.object == Object::Route && self.get.is_none() => {
                    self.to = Some(other.to_owned())
                }
                other if self.object != Object::Route && self.dev.is_none() => {
                    self.dev = Some(other.to_owned());
                }
                other => {
                    return Err(IpError::Usage(format!(
                        "Error: either \"to\" is duplicate, or \"{other}\" is a garbage."
                    )));
                }
            }
        }
        Ok(())
    }

    /// Returns whether entries of this address family should be shown.
    pub(crate) fn takes(&self, family: Family) -> bool {
        self.family.is_none_or(|wanted| wanted == family)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Call, IpError> {
        let words: Vec<String> = line.split(' ').map(ToOwned::to_owned).collect();
        Call::parse(&words)
    }

    #[test]
    fn words_may_be_short() {
        let call = parse("-o -4 a s dev eth0").expect("it parses");
        assert_eq!(
            (call.object, call.form, call.dev.as_deref()),
            (Object::Address, Form::OneLine, Some("eth0"))
        );
        assert_eq!(parse("r").expect("it parses").object, Object::Route);
        assert_eq!(parse("-br l").expect("it parses").form, Form::Brief);
        assert_eq!(parse("addr show eth0").expect("it parses").dev.as_deref(), Some("eth0"));
        assert_eq!(parse("route get 1.1.1.1").expect("it parses").get, Some(IpAddr::from([1, 1, 1, 1])));
        assert_eq!(parse("route show default").expect("it parses").to.as_deref(), Some("default"));
    }

    #[test]
    fn changes_are_told_apart_from_queries() {
        let verb = |line| parse(line).expect("it parses").change.map(|(verb, _)| verb);
        assert_eq!(verb("a a 10.0.0.1/8 dev eth0"), Some(Verb::Add));
        assert_eq!(verb("l s eth0 up"), Some(Verb::Set));
        assert_eq!((verb("l s dev eth0"), verb("a dev eth0")), (None, None));
        assert!(parse("neigh flush all").is_err());
        assert!(parse("netns list").is_err());
    }
}
