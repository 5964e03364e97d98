//! Implements as much of `docker swarm` and `docker node ls` as is needed to form a swarm over ssh.

use clap::Arg;
use quiet_stdout::say;
use serde_json::{Value, json};

use super::Takes::{Exactly, Nothing};
use super::{Subcommand, filter, force, format, quiet, subcommand};
use crate::display::{capitalized, text};
use crate::flags::{Options, flag, one};
use crate::format::{Headers, Row, requested, rows};
use crate::http::{Body, CliError, Client};
use crate::lists::filters;

const NODE_HEADERS: Headers = &[
    ("ID", "ID"),
    ("Hostname", "HOSTNAME"),
    ("Status", "STATUS"),
    ("Availability", "AVAILABILITY"),
    ("ManagerStatus", "MANAGER STATUS"),
    ("EngineVersion", "ENGINE VERSION"),
];
const NODE_COLUMNS: &str =
    "{{.ID}}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}";

pub(super) fn subcommands() -> Vec<Subcommand> {
    let init_flags = entry_flags(flag("force-new-cluster", None, "Continue as the only manager"));
    let join_flags = entry_flags(one("token", None, "Token for entry into the swarm"));
    let token_flags = vec![quiet("Only display token"), flag("rotate", None, "Rotate join token")];
    let list_flags = vec![filter(), format(), quiet("Only display IDs")];
    vec![
        subcommand("node ls", "List nodes in the swarm", "", Nothing, list_flags, nodes),
        subcommand("swarm init", "Initialize a swarm", "", Nothing, init_flags, init),
        subcommand("swarm join", "Join a swarm", "HOST:PORT", Exactly(1), join_flags, join),
        subcommand(
            "swarm join-token",
            "Manage join tokens",
            "(worker|manager)",
            Exactly(1),
            token_flags,
            join_token,
        ),
        subcommand("swarm leave", "Leave the swarm", "", Nothing, vec![force("Also as a manager")], leave),
    ]
}

fn entry_flags(own: Arg) -> Vec<Arg> {
    vec![
        one("advertise-addr", None, "Advertised address or interface"),
        one("availability", None, "active, pause or drain"),
        one("data-path-addr", None, "Address or interface for overlay traffic"),
        one("listen-addr", None, "Listen address").default_value("0.0.0.0:2377"),
        own,
    ]
}

fn entry_request(options: &Options<'_>) -> Value {
    json!({
        "AdvertiseAddr": options.text("advertise-addr"), "Availability": options.text("availability"),
        "DataPathAddr": options.text("data-path-addr"), "ListenAddr": options.text("listen-addr"),
    })
}

fn init(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let mut request = entry_request(options);
    request["ForceNewCluster"] = options.is_set("force-new-cluster")?.into();
    let id = client.json("POST", "/swarm/init", Body::Json(&request))?;
    say!("Swarm initialized: current node ({}) is now a manager.\n", text(&id));
    print_join_command(client, "worker")?;
    say!(
        "To add a manager to this swarm, run 'docker swarm join-token manager' and follow the instructions.\n"
    );
    Ok(0)
}

fn join(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let mut request = entry_request(options);
    request["JoinToken"] = options.text("token").into();
    request["RemoteAddrs"] = options.args().into();
    client.json("POST", "/swarm/join", Body::Json(&request))?;
    let role = if own_state(client)?["ControlAvailable"] == true { "manager" } else { "worker" };
    say!("This node joined a swarm as a {role}.");
    Ok(0)
}

fn leave(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    client.json("POST", &format!("/swarm/leave?force={}", options.is_set("force")?), Body::None)?;
    say!("Node left the swarm.");
    Ok(0)
}

fn join_token(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let role = options.arg(0);
    let rotate = options.is_set("rotate")?;
    if role != "worker" && role != "manager" {
        return Err(CliError::Usage(format!("unknown role {role}")));
    }
    if rotate {
        let swarm = client.json("GET", "/swarm", Body::None)?;
        let path = format!(
            "/swarm/update?version={}&rotate{}Token=true",
            swarm["Version"]["Index"],
            capitalized(&role)
        );
        client.json("POST", &path, Body::Json(&swarm["Spec"]))?;
    }
    if options.is_set("quiet")? {
        let token = token(client, &role)?;
        say!("{token}");
        return Ok(0);
    }
    if rotate {
        say!("Successfully rotated {role} join token.\n");
    }
    print_join_command(client, &role).map(|()| 0)
}

fn token(client: &Client, role: &str) -> Result<String, CliError> {
    Ok(text(&client.json("GET", "/swarm", Body::None)?["JoinTokens"][capitalized(role)]))
}

fn print_join_command(client: &Client, role: &str) -> Result<(), CliError> {
    let token = token(client, role)?;
    let node = client.json("GET", &format!("/nodes/{}", text(&own_state(client)?["NodeID"])), Body::None)?;
    say!("To add a {role} to this swarm, run the following command:\n");
    say!("    docker swarm join --token {token} {}\n", text(&node["ManagerStatus"]["Addr"]));
    Ok(())
}

fn own_state(client: &Client) -> Result<Value, CliError> {
    Ok(client.json("GET", "/info", Body::None)?["Swarm"].clone())
}

fn nodes(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let template = if options.is_set("quiet")? { "{{.ID}}".to_owned() } else { requested(options)? };
    let listed =
        client.json("GET", &format!("/nodes?filters={}", filters(options, "filter", &[])?), Body::None)?;
    let own = own_state(client)?;
    let is_plain_table = matches!(template.as_str(), "" | "table");
    let row = |node: &Value| {
        let is_self = node["ID"] == own["NodeID"];
        let manager = &node["ManagerStatus"];
        let mark = if is_self && is_plain_table { " *" } else { "" };
        let shown = |word: &Value| capitalized(&text(word));
        let manager =
            if manager["Leader"] == true { "Leader".to_owned() } else { shown(&manager["Reachability"]) };
        let fields = json!({
            "ID": text(&node["ID"]) + mark, "Self": is_self, "Hostname": text(&node["Description"]["Hostname"]),
            "Status": shown(&node["Status"]["State"]), "Availability": shown(&node["Spec"]["Availability"]),
            "ManagerStatus": manager, "EngineVersion": text(&node["Description"]["Engine"]["EngineVersion"]),
        });
        Row { fields, labels: node["Spec"]["Labels"].clone() }
    };
    let mut table: Vec<Row> = listed.as_array().into_iter().flatten().map(row).collect();
    table.sort_by_key(|row| text(&row.fields["Hostname"]));
    rows(&table, &template, NODE_COLUMNS, NODE_HEADERS).map(|()| 0)
}
