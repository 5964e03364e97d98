//! The `ports` of a cluster's file: those that the cloud's firewall opens to every address. Rules for particular
//! addresses, and the ports of the cluster's own APIs, are never surplus.

use std::collections::BTreeSet;

use access_core::table::Api;
use apply_core::{Kind, Object};
use machine_cluster::ports;
use machine_control::failure::Failure;
use machine_core::driver::Protocol;
use machine_core::firewall::{Ports, Rules, Source};

use super::Run;
use super::input::Input;

const OPEN: &str = "open";
const OWN_APIS: [Api; 5] = [Api::Ssh, Api::Engine, Api::Docker, Api::Store, Api::Kubernetes];

pub(super) fn read(input: &Input) -> Result<BTreeSet<Ports>, Failure> {
    let listed = input.file.ports.iter().flatten();
    listed.map(|(text, place)| parse(text).map_err(|failure| input.at(place, failure))).collect()
}

fn parse(text: &str) -> Result<Ports, Failure> {
    text.parse().map_err(|problem| Failure::new(format!("`{text}` is not a valid port")).hint(problem))
}

pub(super) fn desired(input: &Input) -> impl Iterator<Item = Object> {
    input.ports.iter().map(|ports| Object::new(Kind::Port, ports.to_string(), OPEN))
}

pub(super) fn observe(run: &Run<'_>) -> Result<Vec<Object>, Failure> {
    Ok(objects(&Vec::from_iter(ports::list(run.context, run.cluster)?.into_values()), &run.input.ports))
}

fn objects(firewalls: &[Rules], listed: &BTreeSet<Ports>) -> Vec<Object> {
    let own = Vec::from_iter(
        OWN_APIS.iter().flat_map(|api| api.ports()).map(|port| Ports::one(Protocol::Tcp, *port)),
    );
    let public = firewalls.iter().flatten().filter(|(_, source)| Source::ANYWHERE.contains(source));
    let found: BTreeSet<Ports> =
        public.map(|(ports, _)| *ports).filter(|it| listed.contains(it) || !own.contains(it)).collect();
    let object = |ports: Ports| {
        let is_open = firewalls
            .iter()
            .all(|rules| Source::ANYWHERE.iter().all(|source| rules.contains(&(ports, *source))));
        Object::new(Kind::Port, ports.to_string(), if is_open { OPEN } else { "" })
    };
    found.into_iter().map(object).collect()
}

pub(super) fn open(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    ports::open(run.context, run.cluster, &[parse(name)?], &Source::ANYWHERE)
}

pub(super) fn close(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    ports::close(run.context, run.cluster, &[parse(name)?], &Source::ANYWHERE)
}

#[cfg(test)]
mod tests {
    use machine_core::firewall::admitting;

    use super::*;

    #[test]
    fn only_public_ports_of_applications_are_managed() {
        let ports = |texts: &[&str]| Vec::from_iter(texts.iter().map(|text| parse(text).unwrap()));
        let mut rules = admitting(&ports(&["22", "2376", "80"]), &Source::ANYWHERE);
        rules.extend(admitting(&ports(&["443"]), &Source::ANYWHERE[..1]));
        rules.extend(admitting(&ports(&["5432"]), &["198.51.100.7".parse().unwrap()]));
        let found =
            objects(&[rules], &BTreeSet::new()).into_iter().map(|it| format!("{}={}", it.name, it.content));
        assert_eq!(Vec::from_iter(found), ["80/tcp=open", "443/tcp="]);
    }
}
