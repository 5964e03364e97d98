//! A Prometheus configuration and a Grafana dashboard for a cluster, as text. `rmachine monitoring` writes them, and
//! `metrics-tests` runs Prometheus on them.

mod grafana;
mod prometheus;

pub use grafana::dashboard;
pub use prometheus::{Target, configuration, targets};
