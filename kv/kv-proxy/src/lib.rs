//! The modes of `kvd` that store nothing and forward clients to members: `kvd grpc-proxy`, `kvd gateway` and
//! `kvd --proxy=on`.

pub mod grpc_proxy;
pub mod tcp_gateway;
pub mod v2_proxy;
