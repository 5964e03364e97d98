//! CRI on the engine's socket, called as kubelet and critest call it.

mod containers;
mod critest;
mod images;
mod killed;
mod node;
mod pods;
mod streams;
