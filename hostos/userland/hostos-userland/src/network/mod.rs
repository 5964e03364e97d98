//! The network: `nc` connects, `ping` checks whether a host is there, `ss` shows who talks to whom.

mod nc;
mod ping;
mod ss;

pub use nc::dial;
pub(crate) use nc::nc;
pub(crate) use ping::run as ping;
pub(crate) use ss::run as ss;
