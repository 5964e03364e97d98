//! The language of `sh` and `bash`, implemented without system calls. `hostos-shell` executes the language, and has the
//! tests that compare it with bash 5.2.
//!
//! [`parse`] turns text into the tree of [`ast`], one command at a time, since a command may change how the next is
//! read. [`expand`] turns words into arguments. A [`Host`] supplies everything that expansion needs from outside, such
//! as the output of a command or the names in a directory.
//!
//! Words and values are bytes. The locale's encoding matters only where characters are counted or compared.

pub mod arithmetic;
pub mod assign;
pub mod ast;
pub mod condition;
mod error;
pub mod escapes;
pub mod expand;
mod host;
pub mod options;
pub mod parse;
pub mod pattern;
pub mod place;
pub mod print;
pub mod printf;
pub mod quote;
pub mod test_command;
#[cfg(test)]
mod tests;
pub mod text;
pub mod value;
pub mod variables;

pub use error::{Error, Result};
pub use host::{Host, State};
pub use posix_regex::Encoding;

/// A word or a value, in any encoding.
pub type Bytes = Vec<u8>;
