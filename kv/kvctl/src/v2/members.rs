//! The v2 commands for cluster membership and health.

use std::{io::Write as _, time::Duration};

use clap::Subcommand;
use http::Method;
use serde_json::{Value, json};

use super::{
    CliError, Outcome,
    client::{Body, Client},
};

const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Subcommand)]
pub(super) enum Command {
    /// List all members
    List,
    /// Add a member
    Add {
        #[arg(value_name = "NAME PEER-URL")]
        args: Vec<String>,
    },
    /// Remove a member
    Remove {
        #[arg(value_name = "MEMBER")]
        args: Vec<String>,
    },
    /// Change a member's peer URLs
    Update {
        #[arg(value_name = "MEMBER PEER-URLS")]
        args: Vec<String>,
    },
}

async fn all(client: &Client) -> Result<Vec<Value>, CliError> {
    let answer = client.call(Method::GET, "/v2/members", Body::Nothing).await?;
    Ok(answer.good()?["members"].as_array().cloned().unwrap_or_default())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn texts(value: &Value) -> Vec<&str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

pub(super) async fn perform(client: &Client, command: Command) -> Outcome {
    match command {
        Command::List => {
            let members = all(client).await?;
            let leader = client.call(Method::GET, "/v2/members/leader", Body::Nothing).await?.good()?;
            for member in members {
                let id = text(&member["id"]);
                let name = text(&member["name"]);
                let peers = texts(&member["peerURLs"]).join(",");
                if name.is_empty() {
                    say!("{id}[unstarted]: peerURLs={peers}");
                    continue;
                }
                let clients = texts(&member["clientURLs"]).join(",");
                let leads = member["id"] == leader["id"];
                say!("{id}: name={name} peerURLs={peers} clientURLs={clients} isLeader={leads}");
            }
            Ok(())
        }
        Command::Add { args } => {
            let [name, url] = &args[..] else {
                return Err(CliError::arguments("Provide a name and a single member peerURL"));
            };
            let body = Body::Json(json!({"peerURLs": [url]}));
            let added = client.call(Method::POST, "/v2/members", body).await?.good()?;
            say!("Added member named {name} with ID {} to cluster\n", text(&added["id"]));
            let members = all(client).await?;
            let named = members.iter().flat_map(|member| {
                let name = if member["id"] == added["id"] { name.as_str() } else { text(&member["name"]) };
                texts(&member["peerURLs"]).into_iter().map(move |url| format!("{name}={url}"))
            });
            let cluster = named.collect::<Vec<_>>().join(",");
            say!(
                "ETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={cluster:?}\nETCD_INITIAL_CLUSTER_STATE=\"existing\""
            );
            Ok(())
        }
        Command::Remove { args } => {
            let [id] = &args[..] else { return Err(CliError::arguments("Provide a single member ID")) };
            if !all(client).await?.iter().any(|member| member["id"] == id.as_str()) {
                let text = format!("Couldn't find a member in the cluster with an ID of {id}.");
                return Err(CliError::arguments(text));
            }
            client.call(Method::DELETE, &format!("/v2/members/{id}"), Body::Nothing).await?.good()?;
            say!("Removed member {id} from cluster");
            Ok(())
        }
        Command::Update { args } => {
            let [id, urls] = &args[..] else {
                return Err(CliError::arguments("Provide an ID and a list of comma separated peerURLs"));
            };
            let body = Body::Json(json!({"peerURLs": urls.split(',').collect::<Vec<_>>()}));
            client.call(Method::PUT, &format!("/v2/members/{id}"), body).await?.good()?;
            say!("Updated member with ID {id} in cluster");
            Ok(())
        }
    }
}

/// Checks the health of each member.
pub(super) async fn health(client: &Client, forever: bool) -> Outcome {
    let members = match all(client).await {
        Ok(members) => members,
        Err(failure) => {
            say!("cluster may be unhealthy: failed to list members");
            return Err(failure);
        }
    };
    loop {
        let mut healthy = 0;
        for member in &members {
            healthy += usize::from(is_healthy(client, member).await);
        }
        say!(
            "{}",
            match healthy {
                0 => "cluster is unavailable",
                some if some < members.len() => "cluster is degraded",
                _ => "cluster is healthy",
            }
        );
        if !forever {
            let good = healthy == members.len();
            return if good { Ok(()) } else { Err(CliError::new(CliError::UNHEALTHY, "")) };
        }
        say!("\nnext check after 10 second...\n");
        let _ = std::io::stdout().flush();
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn is_healthy(client: &Client, member: &Value) -> bool {
    let id = text(&member["id"]);
    let urls = texts(&member["clientURLs"]);
    if urls.is_empty() {
        say!("member {id} is unreachable: no available published client urls");
        return false;
    }
    for url in &urls {
        let request = format!("{url}/health");
        match client.send_request(&Method::GET, &request, &Body::Nothing, client.timeout()).await {
            Ok(answer) => {
                let health = &answer.json()["health"];
                let good = *health == "true" || *health == true;
                let how = if good { "healthy" } else { "unhealthy" };
                say!("member {id} is {how}: got {how} result from {url}");
                return good;
            }
            Err(error) => say!("failed to check the health of member {id} on {url}: {error}"),
        }
    }
    say!("member {id} is unreachable: [{}] are all unreachable", urls.join(" "));
    false
}
