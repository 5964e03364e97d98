//! Parses the options that every rule may have, and orders a rule's steps.

use std::collections::VecDeque;

use crate::targets::Target;
use crate::{Field, Step, Table, values};

/// The maximum number of rules that the lists in one line may expand to.
const MAX_VARIANTS: usize = 256;

pub(crate) const INPUT_NAME: Field = Field::Meta(6);
const OUTPUT_NAME: Field = Field::Meta(7);
pub(crate) const PROTOCOL: Field = Field::Meta(16);

/// The context in which a rule appears.
pub(crate) struct Context<'a> {
    pub(crate) ipv6: bool,
    pub(crate) table: &'a Table,
    pub(crate) chain: &'a str,
    pub(crate) interface: &'a dyn Fn(&str) -> String,
}

/// A partly parsed rule. Each of its conditions is a list of alternative steps, and is met if any one of those steps
/// holds.
pub(crate) struct Draft<'a> {
    pub(crate) context: &'a Context<'a>,
    words: VecDeque<&'a str>,
    /// The option that is being read.
    pub(crate) option: &'a str,
    /// Whether the option is preceded by a `!` that has not been consumed yet.
    negated: bool,
    pub(crate) protocol: Option<u8>,
    /// The conditions on protocol, addresses and interfaces. They are tested before the matches, because some matches
    /// count the packets that reach them.
    basic: Vec<Vec<Step>>,
    pub(crate) matches: Vec<Vec<Step>>,
    pub(crate) target: Option<Target<'a>>,
}

/// Parses a line into the steps of each rule that it expands to. There is at least one rule.
pub(crate) fn parse<'a>(context: &'a Context<'a>, words: &[&'a str]) -> Result<Vec<Vec<Step>>, String> {
    let mut draft = Draft {
        context,
        words: words.iter().copied().collect(),
        option: "",
        negated: false,
        protocol: None,
        basic: Vec::new(),
        matches: Vec::new(),
        target: None,
    };
    while let Some(word) = draft.words.pop_front() {
        draft.negated = word == "!";
        draft.option =
            if draft.negated { draft.words.pop_front().ok_or("nothing follows `!`")? } else { word };
        if let Some((option, value)) = draft.option.split_once('=').filter(|(name, _)| name.starts_with("--"))
        {
            draft.option = option;
            draft.words.push_front(value);
        }
        if !(draft.basic_option()? || draft.match_option()? || draft.target_option()?) {
            return Err(format!("the option `{}` is not supported here", draft.option));
        }
        if draft.negated {
            return Err(format!("`{}` cannot be negated", draft.option));
        }
    }
    draft.check_matches()?;
    let action = draft.action()?.map(|step| vec![step]);
    let mut variants = vec![Vec::new()];
    for choices in draft.basic.iter().chain(&draft.matches).chain(&action) {
        if variants.len() * choices.len() > MAX_VARIANTS {
            return Err(format!("its lists expand to more than {MAX_VARIANTS} rules"));
        }
        let extend = |steps: &Vec<Step>| -> Vec<Vec<Step>> {
            choices.iter().map(|step| steps.iter().chain([step]).cloned().collect()).collect()
        };
        variants = variants.iter().flat_map(extend).collect();
    }
    Ok(variants)
}

impl<'a> Draft<'a> {
    /// Takes the option's next word.
    pub(crate) fn word(&mut self) -> Result<&'a str, String> {
        self.words.pop_front().ok_or_else(|| format!("`{}` needs a value", self.option))
    }

    /// Takes the option's next word and parses it with `read`.
    pub(crate) fn value<T>(&mut self, read: impl FnOnce(&'a str) -> Option<T>) -> Result<T, String> {
        let word = self.word()?;
        read(word).ok_or_else(|| format!("`{word}` is not a valid or supported value of `{}`", self.option))
    }

    /// Returns whether a `!` precedes the option.
    pub(crate) fn negated(&mut self) -> bool {
        std::mem::take(&mut self.negated)
    }

    /// Fails unless the rule's protocol is among `numbers`. Used for options that examine a protocol's header.
    pub(crate) fn require_protocol(&self, numbers: &[u8], name: &str) -> Result<(), String> {
        let is_given = self.protocol.is_some_and(|protocol| numbers.contains(&protocol));
        if is_given { Ok(()) } else { Err(format!("`{}` needs `-p {name}` before it", self.option)) }
    }

    pub(crate) fn address_field(&self, source: bool) -> Field {
        Field::Network(match (self.context.ipv6, source) {
            (false, true) => 12,
            (false, false) => 16,
            (true, true) => 8,
            (true, false) => 24,
        })
    }

    fn basic_option(&mut self) -> Result<bool, String> {
        match self.option {
            "-p" | "--protocol" => {
                let number = self.value(values::protocol)?;
                let negated = self.negated();
                if number != 0 || negated {
                    self.basic.insert(0, vec![Step::equals(PROTOCOL, &[number], negated)]);
                }
                self.protocol = if negated { None } else { Some(number) };
            }
            "-s" | "--source" | "--src" => self.addresses(true)?,
            "-d" | "--destination" | "--dst" => self.addresses(false)?,
            "-i" | "--in-interface" => self.interface(INPUT_NAME, ["OUTPUT", "POSTROUTING"])?,
            "-o" | "--out-interface" => self.interface(OUTPUT_NAME, ["INPUT", "PREROUTING"])?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn addresses(&mut self, source: bool) -> Result<(), String> {
        let field = self.address_field(source);
        let ipv6 = self.context.ipv6;
        let negated = self.negated();
        let step = |text: &str| {
            values::subnet(text, ipv6).map(|(address, mask)| Step::masked(field, &mask, &address, negated))
        };
        let steps: Vec<Step> = self.value(|list| list.split(',').map(step).collect())?;
        if negated && steps.len() > 1 {
            return Err("a list of addresses cannot be negated".into());
        }
        self.basic.push(steps);
        Ok(())
    }

    fn interface(&mut self, field: Field, not_in: [&str; 2]) -> Result<(), String> {
        if not_in.contains(&self.context.chain) {
            return Err(format!("`{}` cannot be used in {}", self.option, self.context.chain));
        }
        let name = self.value(|name| (1..16).contains(&name.len()).then_some(name))?;
        let negated = self.negated();
        let bytes = match name.strip_suffix('+') {
            Some("") if !negated => return Ok(()),
            Some("") => return Err("`! +` matches no interface".into()),
            Some(start) if start.starts_with("en") => {
                return Err(format!("`{name}` matches no interface: write `eth+`, or a whole name"));
            }
            Some(start) => start.to_owned(),
            None => (self.context.interface)(name) + "\0",
        };
        self.basic.push(vec![Step::equals(field, bytes.as_bytes(), negated)]);
        Ok(())
    }
}
