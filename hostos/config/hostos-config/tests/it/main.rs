//! Tests of this crate's public behaviour. They check the verdicts on a corpus of configs, the laws of merging, and
//! that the parser never panics.

mod corpus;
mod laws;
mod truncation;
