//! Generates a Prometheus configuration and a Grafana dashboard for a cluster. `rmachine monitoring` writes them to
//! files, and `metrics-tests` checks them with Prometheus.

mod grafana;
mod prometheus;

pub use grafana::dashboard;
pub use prometheus::{Target, configuration, targets};
