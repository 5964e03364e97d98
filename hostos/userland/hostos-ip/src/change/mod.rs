//! The commands that change links, addresses and routes. Each submodule translates command-line arguments into a
//! request to the kernel.

mod address;
mod link;
mod route;

use std::net::IpAddr;
use std::str::FromStr;

use rtnetlink::Handle;
use rtnetlink::packet_route::AddressFamily;

use crate::IpError;
use crate::call::{Call, Object};
use crate::links::{self, Link};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Add,
    Delete,
    Flush,
    Replace,
    Set,
}

impl Verb {
    /// Parses a verb of `object`. `word` may be any prefix of the verb.
    pub(crate) fn parse(object: Object, word: &str) -> Option<Self> {
        let own: &[(&str, Self)] = match object {
            Object::Link => &[("set", Self::Set)],
            Object::Address => &[("replace", Self::Replace), ("flush", Self::Flush)],
            Object::Route => &[("replace", Self::Replace)],
            Object::Neighbour => return None,
        };
        let mut verbs = [("add", Self::Add), ("delete", Self::Delete)].into_iter().chain(own.iter().copied());
        verbs.find(|(name, _)| name.starts_with(word)).map(|(_, verb)| verb)
    }
}

pub(crate) async fn run(
    call: &Call,
    verb: Verb,
    words: &[String],
    handle: &Handle,
    links: &[Link],
) -> Result<(), IpError> {
    let words = &mut Words { rest: words.iter(), links };
    match call.object {
        Object::Link => link::run(verb, words, handle).await,
        Object::Address => address::run(verb, call.family, words, handle).await,
        _ => route::run(verb, call.family, words, handle).await,
    }
}

/// The arguments that are still to be read.
struct Words<'a> {
    rest: std::slice::Iter<'a, String>,
    links: &'a [Link],
}

impl<'a> Words<'a> {
    fn take(&mut self) -> Option<&'a str> {
        self.rest.next().map(String::as_str)
    }

    /// Parses the word after `key` with `read`.
    fn read<T>(&mut self, key: &str, read: impl FnOnce(&'a str) -> Option<T>) -> Result<T, IpError> {
        let word = self.take().ok_or_else(|| IpError::Usage(format!("Error: \"{key}\" needs a value.")))?;
        read(word).ok_or_else(|| invalid(key, word))
    }

    fn value<T: FromStr>(&mut self, key: &str) -> Result<T, IpError> {
        self.read(key, |word| word.parse().ok())
    }

    /// Parses the word after `key` as a number. The word may also be one of `names`, a list such as `main=254
    /// local=255`.
    fn number<T: FromStr>(&mut self, key: &str, names: &'static str) -> Result<T, IpError> {
        self.read(key, |word| {
            let named = names.split(' ').filter_map(|it| it.split_once('=')).find(|(name, _)| *name == word);
            named.map_or(word, |(_, number)| number).parse().ok()
        })
    }

    fn device(&mut self, key: &str) -> Result<u32, IpError> {
        let name = self.read(key, Some)?;
        self.index(name)
    }

    fn index(&self, name: &str) -> Result<u32, IpError> {
        links::find(self.links, name).map(|link| link.index)
    }
}

const SCOPES: &str = "global=0 site=200 link=253 host=254";
const SCOPE_GLOBAL: u8 = 0;
const SCOPE_LINK: u8 = 253;
const SCOPE_HOST: u8 = 254;
const SCOPE_NOWHERE: u8 = 255;

fn invalid(key: &str, word: &str) -> IpError {
    IpError::Usage(format!("Error: argument \"{word}\" is wrong: not a valid or supported \"{key}\"."))
}

fn unsupported(word: &str) -> IpError {
    IpError::Usage(format!("Error: the argument \"{word}\" is not supported by this ip."))
}

fn missing(what: &str) -> IpError {
    IpError::Usage(format!("Not enough information: {what} is required."))
}

/// Parses a prefix such as `10.0.0.1/24`. Without a length, the prefix covers a single address.
fn prefix(word: &str) -> Option<(IpAddr, u8)> {
    let (address, bits) = word.split_once('/').map_or((word, None), |(address, bits)| (address, Some(bits)));
    let address: IpAddr = address.parse().ok()?;
    let whole = if address.is_ipv4() { 32 } else { 128 };
    Some((address, bits.map_or(Some(whole), |bits| bits.parse().ok()).filter(|bits| *bits <= whole)?))
}

fn family(is_ipv6: bool) -> AddressFamily {
    if is_ipv6 { AddressFamily::Inet6 } else { AddressFamily::Inet }
}
