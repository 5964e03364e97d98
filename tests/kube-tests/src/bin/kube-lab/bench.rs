//! Runs `steps/measure.sh` on one node with our daemons, and again after `lab/reference` has replaced them.

use kube_tests::Cluster;
use serde_json::{Value, json};

/// Runs the benchmark, and prints each measurement for our daemons and for the reference implementations as JSON:
/// `{FIGURE: {ours, reference, ratio}}`.
pub(crate) fn run() -> Option<()> {
    let cluster = one_node()?;
    let mut figures = json!({});
    measure(&cluster, "ours", &mut figures);
    cluster.become_reference().then_some(())?;
    measure(&cluster, "reference", &mut figures);

    for figure in figures.as_object_mut()?.values_mut() {
        if let Some((ours, reference)) = figure["ours"].as_f64().zip(figure["reference"].as_f64()) {
            figure["ratio"] = (ours / reference).into();
        }
    }
    println!("{figures:#}");
    Some(())
}

/// Prints the figures of `steps/measure-policies.sh`, which is not compared with a reference implementation.
pub(crate) fn policies() -> Option<()> {
    let cluster = one_node()?;
    let status = cluster.workstation(cluster.dir().join("steps/run")).arg("measure-policies").status();
    status.expect("bash starts").success().then_some(())
}

fn one_node() -> Option<Cluster> {
    let cluster = Cluster::start(1, 0, kube_tests::settings())?;
    let story = cluster.story();
    story.run(&["nodes"], 1);
    story.finish();
    Some(cluster)
}

fn measure(cluster: &Cluster, side: &str, figures: &mut Value) {
    let output = cluster.workstation(cluster.dir().join("steps/run")).args(["measure", side]).output();
    let output = output.expect("bash starts");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "could not measure {side}:\n{text}");
    for (name, number) in text.lines().filter_map(|line| line.split_once(' ')) {
        if let Ok(number) = number.parse::<f64>() {
            eprintln!("    {side}: {name} {number:.2}");
            figures[name][side] = number.into();
        }
    }
}
