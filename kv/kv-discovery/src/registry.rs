//! A token service's data: each token's registrations and cluster size. This module does no I/O, and callers pass the
//! time in seconds.
//!
//! A token serves two protocols. In CoreOS's discovery, `_config/size` is the number of initial members, and each
//! member registers once under its ID, in an order that all members see. In Docker's swarm, a token lists `HOST:PORT`
//! entries, which expire unless they are registered again.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The lifetime of a token in seconds.
const TOKEN_LIFE: u64 = 7 * 24 * 3600;
/// The lifetime of a swarm entry in seconds. Docker's agents register again every 60 seconds.
pub(crate) const ENTRY_LIFE: u64 = 180;
const MAX_TOKENS: usize = 10_000;
const MAX_ENTRIES: usize = 1_000;
/// The maximum number of initial members of a cluster.
const MAX_MEMBERS: usize = 64;

/// All tokens of a service, with their registrations.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Registry {
    index: u64,
    tokens: BTreeMap<String, Token>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Token {
    made: u64,
    size: Option<usize>,
    members: BTreeMap<String, InitialMember>,
    /// Each swarm entry's expiry time in seconds. 0 means never.
    entries: BTreeMap<String, u64>,
}

/// An initial member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialMember {
    /// The member's peer URLs, as `NAME=URL,…`.
    pub value: String,
    /// The index of the registration. Later registrations have higher indices.
    pub created: u64,
}

/// Why a registry operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    /// There is no such token or key.
    #[error("Key not found")]
    NotFound,
    /// The key already exists.
    #[error("Key already exists")]
    Exists,
    /// A capacity limit of the registry is reached.
    #[error("this service keeps no more")]
    Full,
    /// The size, entry or value is invalid.
    #[error("the value is not valid")]
    Value,
}

impl Registry {
    /// Adds a token. `size` is the number of initial members of its cluster.
    ///
    /// # Errors
    /// Fails if there are too many tokens or the size is invalid.
    pub fn create(&mut self, token: String, size: Option<usize>, now: u64) -> Result<(), RegistryError> {
        self.tokens.retain(|_, token| token.made + TOKEN_LIFE > now);
        if self.tokens.len() >= MAX_TOKENS {
            return Err(RegistryError::Full);
        }
        if size.is_some_and(|size| size == 0 || size > MAX_MEMBERS) {
            return Err(RegistryError::Value);
        }
        self.tokens.insert(token, Token { made: now, size, ..Token::default() });
        Ok(())
    }

    /// Returns the number of initial members of this token's cluster.
    ///
    /// # Errors
    /// Fails if the token is unknown or has no size.
    pub fn size(&self, token: &str) -> Result<usize, RegistryError> {
        self.tokens.get(token).and_then(|token| token.size).ok_or(RegistryError::NotFound)
    }

    /// Sets the number of initial members of this token's cluster, which can be done only once.
    ///
    /// # Errors
    /// Fails if the size is already set, the token is unknown, or the size is invalid.
    pub fn set_size(&mut self, token: &str, size: usize) -> Result<(), RegistryError> {
        let token = self.tokens.get_mut(token).ok_or(RegistryError::NotFound)?;
        match token.size {
            Some(_) => Err(RegistryError::Exists),
            None if size == 0 || size > MAX_MEMBERS => Err(RegistryError::Value),
            None => {
                token.size = Some(size);
                Ok(())
            }
        }
    }

    /// Registers an initial member. The result includes its position in the order of registration.
    ///
    /// # Errors
    /// Fails if the member is already registered, the token is unknown, or the registration is invalid.
    pub fn add_initial_member(
        &mut self,
        token: &str,
        member: &str,
        value: &str,
    ) -> Result<InitialMember, RegistryError> {
        let kept = self.tokens.get_mut(token).ok_or(RegistryError::NotFound)?;
        if kept.members.contains_key(member) {
            return Err(RegistryError::Exists);
        }
        if value.is_empty() || value.len() > 4096 || member.len() > 64 {
            return Err(RegistryError::Value);
        }
        if kept.members.len() >= MAX_ENTRIES {
            return Err(RegistryError::Full);
        }
        self.index += 1;
        let initial_member = InitialMember { value: value.to_owned(), created: self.index };
        kept.members.insert(member.to_owned(), initial_member.clone());
        Ok(initial_member)
    }

    #[deprecated = "use `add_initial_member`"]
    #[doc(hidden)]
    pub fn found(&mut self, token: &str, member: &str, value: &str) -> Result<InitialMember, RegistryError> {
        self.add_initial_member(token, member, value)
    }

    /// Initial members of a token by member id.
    ///
    /// # Errors
    /// Fails if the token is unknown.
    pub fn initial_members(&self, token: &str) -> Result<&BTreeMap<String, InitialMember>, RegistryError> {
        self.tokens.get(token).map(|token| &token.members).ok_or(RegistryError::NotFound)
    }

    #[deprecated = "use `initial_members`"]
    #[doc(hidden)]
    pub fn founders(&self, token: &str) -> Result<&BTreeMap<String, InitialMember>, RegistryError> {
        self.initial_members(token)
    }

    /// Returns the registry's index, which grows with every registration of an initial member.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Registers an entry for `life` seconds. If `life` is 0, the entry lasts as long as the token.
    ///
    /// # Errors
    /// Fails if the token is unknown, the entry is invalid, or there are too many entries.
    pub fn list(&mut self, token: &str, entry: &str, life: u64, now: u64) -> Result<(), RegistryError> {
        let token = self.tokens.get_mut(token).ok_or(RegistryError::NotFound)?;
        token.entries.retain(|_, until| *until == 0 || *until > now);
        let is_entry = entry
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !is_entry || entry.len() > 256 || entry.contains(|c: char| c == '/' || c.is_whitespace()) {
            return Err(RegistryError::Value);
        }
        if token.entries.len() >= MAX_ENTRIES && !token.entries.contains_key(entry) {
            return Err(RegistryError::Full);
        }
        token.entries.insert(entry.to_owned(), if life == 0 { 0 } else { now + life });
        Ok(())
    }

    /// Takes an entry off the list.
    ///
    /// # Errors
    /// Fails if the entry is not listed.
    pub fn unlist(&mut self, token: &str, entry: &str) -> Result<(), RegistryError> {
        let token = self.tokens.get_mut(token).ok_or(RegistryError::NotFound)?;
        token.entries.remove(entry).map(drop).ok_or(RegistryError::NotFound)
    }

    /// Returns the token's unexpired entries.
    ///
    /// # Errors
    /// Fails if the token is unknown.
    pub fn listed(&self, token: &str, now: u64) -> Result<Vec<&str>, RegistryError> {
        let token = self.tokens.get(token).ok_or(RegistryError::NotFound)?;
        let live = token.entries.iter().filter(|(_, until)| **until == 0 || **until > now);
        Ok(live.map(|(entry, _)| entry.as_str()).collect())
    }

    /// Forgets a token with everything under it.
    ///
    /// # Errors
    /// Fails if the token is unknown.
    pub fn remove(&mut self, token: &str) -> Result<(), RegistryError> {
        self.tokens.remove(token).map(drop).ok_or(RegistryError::NotFound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_members_keep_their_order_and_come_once() {
        let mut registry = Registry::default();
        registry.create("t".into(), Some(2), 0).expect("made");
        assert_eq!(registry.size("t"), Ok(2));
        assert_eq!(registry.set_size("t", 3), Err(RegistryError::Exists));
        let first = registry.add_initial_member("t", "b", "b=u").expect("first").created;
        let second = registry.add_initial_member("t", "a", "a=u").expect("second").created;
        assert!(first < second);
        assert_eq!(registry.add_initial_member("t", "a", "a=u"), Err(RegistryError::Exists));
        assert_eq!(registry.add_initial_member("x", "a", "a=u"), Err(RegistryError::NotFound));
    }

    #[test]
    fn entries_are_forgotten_in_time_and_tokens_too() {
        let mut registry = Registry::default();
        registry.create("t".into(), None, 0).expect("made");
        registry.list("t", "10.0.0.1:2375", ENTRY_LIFE, 0).expect("listed");
        registry.list("t", "10.0.0.2:2375", 0, 0).expect("listed");
        assert_eq!(registry.listed("t", 1).expect("there").len(), 2);
        assert_eq!(registry.listed("t", ENTRY_LIFE), Ok(vec!["10.0.0.2:2375"]));
        for bad in ["", "x", "a/b:1", "a b:1", "a:b"] {
            assert_eq!(registry.list("t", bad, 0, 0), Err(RegistryError::Value), "{bad}");
        }
        registry.create("u".into(), None, TOKEN_LIFE).expect("made");
        assert_eq!(registry.listed("t", TOKEN_LIFE), Err(RegistryError::NotFound));
    }
}
