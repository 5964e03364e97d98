//! End-to-end tests that run the engine's executable and drive it with Docker's client.
//!
//! Needs root, namespaces, busybox and docker's client; without one of them a test calls `must_run::skip`.

mod activation;
mod build_cache;
mod build_git;
mod build_results;
mod buildx;
mod clients;
mod compatibility;
mod concurrent;
mod cri;
mod current_client;
mod dial;
mod dialect;
mod engine;
mod golden;
mod killed;
mod limits;
mod log_drivers;
mod mirrors;
mod networks;
mod normal;
mod own_client;
mod persistence;
mod platforms;
mod registries;
mod released;
mod restart;
mod search;
mod seccomp;
mod settings;
mod shutdown;
mod signals;
mod storage;
mod tools;
mod version;
mod volume_mounts;
mod wire;
mod workstation;
