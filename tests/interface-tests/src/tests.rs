//! Tests which changes count as breaking, using small sample crates.

use crate::{Interface, Sources};

const OTHER_CRATE: &str = "pub mod m { pub fn f(x: u8) {} } pub use n::*;
    mod n { pub struct E; impl E { pub fn new() -> Self {} } }";
const MACRO: &str = "macro_rules! table { ($name:ident: $($row:ident = $text:literal),*) => { pub enum $name { $($row),* } }; }";

fn breaks(before: &str, after: &str) -> bool {
    let [before, after] = [before, after]
        .map(|text| Sources::of_texts(&[("a", &format!("{MACRO} {text}")), ("b", OTHER_CRATE)]));
    let after = Interface::of(&after);
    !before.public_items("a").iter().all(|line| after.keeps(line))
}

#[test]
fn what_breaks_a_caller_is_noticed() {
    for (before, after) in [
        ("pub fn f(x: u8) {}", "pub fn f(x: u16) {}"),
        ("pub fn f() {}", "pub(crate) fn f() {}"),
        ("pub mod m { pub fn f() {} }", "mod m { pub fn f() {} } pub use m::f;"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
        ("pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8 }"),
        ("#[derive(Clone)] pub struct S(u8);", "pub struct S(u8);"),
        ("pub enum E { A }", "pub enum E { A, B }"),
        ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b(); }"),
        ("pub struct S; mod m { impl super::S { pub fn f(&self) {} } }", "pub struct S;"),
        ("pub struct S(u8);", ""),
        ("pub fn f() {}", "#[cfg(test)] pub fn f() {}"),
        ("pub fn f<T>(x: T) {}", "pub fn f<T>(x: T) where T: Send {}"),
        ("pub trait T {}", "pub trait T: Send {}"),
        ("pub struct E; pub fn f(x: E) {}", "pub struct E; pub fn f(x: b::E) {}"),
        (
            "type R<T> = Result<T, u8>; pub fn f() -> R<()> {}",
            "type R<T> = Result<T, i8>; pub fn f() -> R<()> {}",
        ),
        (
            "use std::io::Result; pub fn f() -> Result<()> {}",
            "use anyhow::Result; pub fn f() -> Result<()> {}",
        ),
        ("pub enum E { A(#[from] u8) }", "pub enum E { A(u8) }"),
        ("pub use b::*;", "use b::*;"),
        ("table!(E: A = 1);", "table!(E: A = 1, B = 2);"),
        ("#[macro_export] macro_rules! m { () => {} }", "macro_rules! m { () => {} }"),
    ] {
        assert!(breaks(before, after), "{before} => {after}");
    }
}

#[test]
fn what_breaks_none_passes() {
    for (before, after) in [
        ("pub fn f(y: u8) {}", "pub use b::m::f;"),
        ("pub mod m { pub fn f(x: u8) {} }", "pub use b::m;"),
        ("pub fn f(x: u8) {}", "pub use b::m::*;"),
        ("pub fn f(x: std::path::PathBuf) {}", "pub const fn f(mut x: PathBuf) {} pub fn g() {}"),
        ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8, c: u8 }"),
        ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
        ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b() {} }"),
        ("#[derive(Default)] pub struct S(u8);", "pub struct S(u8); impl Default for S {}"),
        (
            "pub struct E; impl E { pub fn new() -> E {} } pub fn f(x: E) {}",
            "pub use b::E; pub fn f(x: E) {}",
        ),
        ("pub enum Old {} pub fn f(x: Old) {}", "pub enum N {} pub type Old = N; pub fn f(x: N) {}"),
        ("pub trait Old {} pub fn f<T: Old>() {}", "pub trait N {} pub use N as Old; pub fn f<T: N>() {}"),
        ("pub fn f() -> Result<(), u8> {}", "type R<T, E = u8> = Result<T, E>; pub fn f() -> R<()> {}"),
        ("pub fn f() {}", "mod f { use super::*; pub fn f() {} } pub use f::f;"),
        ("pub struct S; trait T {} impl T for S {}", "pub struct S;"),
        ("pub struct S; mod m { struct S; impl Clone for S {} }", "pub struct S;"),
        ("mod f { pub fn f() {} } pub use f::f;", "pub fn f() {}"),
        ("mod m { pub struct S; } pub fn f(x: m::S) {}", "pub struct S; pub fn f(x: S) {}"),
        ("pub enum E { A, B }", "table!(E: A = 1, B = 2);"),
    ] {
        assert!(!breaks(before, after), "{before} => {after}");
    }
}
