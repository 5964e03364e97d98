//! Tests the engine's CRI socket by making the same calls as kubelet and critest.

mod containers;
mod critest;
mod images;
mod killed;
mod node;
mod pods;
mod streams;
