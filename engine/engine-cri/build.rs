//! Compiles the protobuf messages without protoc. No service code is generated, because `methods.rs` has the table of
//! calls.

use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let set =
        protox::compile(["proto/cri.proto", "proto/records.proto", "proto/containerd.proto"], ["proto"])?;
    let mut config = tonic_prost_build::Config::new();
    config.btree_map(["."]).extern_path(".cri.KeyValue", "crate::proto::KeyValue").compile_fds(set)?;
    Ok(())
}
