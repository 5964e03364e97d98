//! Tests that span modules. They translate JSON requests into specs and run the life cycle in a simulated engine.

mod firewall;
mod lifecycle;
mod requests;
mod simulation;

/// The settings of an engine with this daemon.json.
fn engine(daemon_json: &str) -> engine_options::Config {
    let settings = engine_options::parse(daemon_json.as_bytes()).unwrap();
    engine_options::Config::new(&settings, &|_| None).unwrap()
}
