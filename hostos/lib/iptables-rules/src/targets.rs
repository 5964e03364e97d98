//! Parses the targets that `-j` selects, and their options.

use crate::Step;
use crate::rule::Draft;
use crate::values::{self, SCTP, TCP, UDP, named};

/// A partly parsed target.
pub(crate) struct Target<'a> {
    name: &'a str,
    /// The target's step, or `None` while a required option is missing.
    step: Option<Step>,
}

const LEVELS: [&str; 8] = ["emerg", "alert", "crit", "error", "warning", "notice", "info", "debug"];

impl Draft<'_> {
    /// Parses the current option if it belongs to the rule's target. Returns false otherwise.
    pub(crate) fn target_option(&mut self) -> Result<bool, String> {
        let option = self.option;
        let ipv6 = self.context.ipv6;
        let Some(Target { name, mut step }) = self.target.take() else { return self.start_target() };
        match (name, option, &mut step) {
            ("LOG", "--log-prefix", Some(Step::Log { prefix, .. })) => {
                *prefix = self.word()?.chars().take(29).collect();
            }
            ("LOG", "--log-level", Some(Step::Log { level, .. })) => {
                let by_name =
                    |text: &str| LEVELS.iter().position(|it| text.len() > 2 && it.starts_with(text));
                *level = self.value(|it| by_name(it).or(values::number(it)).filter(|it| *it < 8))? as u32;
            }
            ("REJECT", "--reject-with", _) => {
                let code = self.value(|text| values::reject_code(text, ipv6))?;
                if code.is_none() {
                    self.require_protocol(&[TCP], "tcp")?;
                }
                step = Some(Step::Reject(code));
            }
            ("DNAT", "--to-destination" | "--to", _) | ("SNAT", "--to-source" | "--to", _) => {
                let (address, port) = self.value(|text| values::endpoint(text, ipv6))?;
                if port.is_some() {
                    self.require_protocol(&[TCP, UDP, SCTP], "tcp` or `-p udp")?;
                }
                step = Some(Step::Nat { source: name == "SNAT", address, port });
            }
            ("REDIRECT", "--to-ports" | "--to-port", _) => {
                self.require_protocol(&[TCP, UDP, SCTP], "tcp` or `-p udp")?;
                step = Some(Step::Redirect(self.value(values::number)?));
            }
            ("CT", "--notrack", _) => step = Some(Step::NoTrack),
            _ => return Ok(false),
        }
        self.target = Some(Target { name, step });
        Ok(true)
    }

    fn start_target(&mut self) -> Result<bool, String> {
        let jumps = [("-j", false), ("--jump", false), ("-g", true), ("--goto", true)];
        let Some(is_goto) = named(self.option, &jumps) else { return Ok(false) };
        let name = self.word()?;
        let context = self.context;
        let is_chain = context.table.chains.iter().any(|chain| chain.name == name && chain.hook.is_none());
        // `tables` and `chains` list the tables and built-in chains in which the target is valid. An empty list allows
        // all.
        let (step, tables, chains) = match name {
            _ if is_chain && is_goto => (Some(Step::Goto(name.into())), "", ""),
            _ if is_chain => (Some(Step::Jump(name.into())), "", ""),
            _ if is_goto => return Err(format!("the chain `{name}` is not declared")),
            "ACCEPT" => (Some(Step::Accept), "", ""),
            "RETURN" => (Some(Step::Return), "", ""),
            "DROP" => (Some(Step::Drop), "filter mangle raw", ""),
            "LOG" => (Some(Step::Log { prefix: String::new(), level: 4 }), "", ""),
            "REJECT" => (Some(Step::Reject(Some(if context.ipv6 { 4 } else { 3 }))), "filter", ""),
            "MASQUERADE" => (Some(Step::Masquerade), "nat", "POSTROUTING"),
            "SNAT" => (None, "nat", "POSTROUTING INPUT"),
            "DNAT" | "REDIRECT" => (None, "nat", "PREROUTING OUTPUT"),
            "NOTRACK" => (Some(Step::NoTrack), "raw", ""),
            "CT" => (None, "raw", ""),
            _ => return Err(format!("`{name}` is neither a supported target nor a chain declared above")),
        };
        let allows = |list: &str, name: &str| list.is_empty() || list.split(' ').any(|it| it == name);
        let is_built_in = context.table.chains.iter().any(|it| it.name == context.chain && it.hook.is_some());
        if !allows(tables, &context.table.name) || is_built_in && !allows(chains, context.chain) {
            return Err(format!(
                "`{name}` cannot be used in {} of the table {}",
                context.chain, context.table.name
            ));
        }
        self.target = Some(Target { name, step });
        Ok(true)
    }

    /// Returns the rule's last step. A rule without a target has none, and only counts packets.
    pub(crate) fn action(&mut self) -> Result<Option<Step>, String> {
        let Some(Target { name, step }) = self.target.take() else { return Ok(None) };
        let option = match name {
            "DNAT" => "--to-destination",
            "SNAT" => "--to-source",
            "REDIRECT" => "--to-ports",
            _ => "--notrack",
        };
        step.map(Some).ok_or_else(|| format!("`{name}` needs `{option}`"))
    }
}
