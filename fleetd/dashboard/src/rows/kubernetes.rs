//! Builds the rows for Kubernetes nodes and pods. A node or pod gets a row only if the workstation reports that it
//! needs attention.

use super::{Kind, Row, causes};
use crate::observed::Observed;

pub(super) fn rows(observed: &Observed) -> Vec<Row> {
    let row = |problem: &crate::KubernetesProblem| {
        let (kind, key) = match (&problem.namespace, problem.name.is_empty()) {
            (Some(namespace), _) => (Kind::Pod, format!("{namespace}/{}", problem.name)),
            (None, false) => (Kind::Node, problem.name.clone()),
            (None, true) => (Kind::Kubernetes, "Kubernetes".to_owned()),
        };
        let mut row = Row::new(kind, &key, &key, problem.status.clone());
        let machines = observed.topology.machines.iter();
        let here = machines.filter(|(_, it)| it.is_member && it.name.eq_ignore_ascii_case(&problem.node));
        row.on = here.map(|(id, _)| id.clone()).collect();
        row.causes = row.on.iter().map(|id| causes::machine(id)).collect();
        match kind {
            Kind::Pod => row.causes.push(format!("node/{}", problem.node)),
            Kind::Kubernetes => row.causes.push("store/kv".to_owned()),
            _ => {}
        }
        row
    };
    observed.kubernetes.iter().map(row).collect()
}
