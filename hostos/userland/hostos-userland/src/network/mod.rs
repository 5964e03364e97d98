//! Network tools: `nc` opens connections, `ping` checks whether a host responds, and `ss` lists sockets.

mod nc;
mod ping;
mod ss;

pub use nc::dial;
pub(crate) use nc::nc;
pub(crate) use ping::run as ping;
pub(crate) use ss::run as ss;
