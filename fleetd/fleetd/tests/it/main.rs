//! Tests real daemon processes against a real etcd. Only the supervisors are fakes, which record when each unit was
//! started and stopped.

mod format;
mod http;
mod invite;
mod join;
mod lost_manager;
mod namespaces;
mod outage;
mod placing;
mod recovery;
mod tls;
mod worker;
mod world;
