//! The commands `member`, `endpoint`, `alarm`, `defrag` and `move-leader`.

use std::{process::ExitCode, time::Instant};

use kv_api::{
    check_url,
    etcdserverpb::{
        AlarmRequest, AlarmType, DefragmentRequest, HashKvRequest, HashKvResponse, Member, MemberAddRequest,
        MemberListRequest, MemberListResponse, MemberPromoteRequest, MemberRemoveRequest,
        MemberUpdateRequest, MoveLeaderRequest, ResponseHeader, StatusResponse, alarm_request::AlarmAction,
        cluster_client::ClusterClient, maintenance_client::MaintenanceClient,
    },
};
use kv_client::{Client, ErrorKind};

use crate::{
    CliError,
    error::unsigned,
    flags::{self, Session, only},
    json,
    output::{Format, Output, header_fields, quoted, table},
};

fn failed(status: tonic::Status) -> kv_client::Error {
    status.into()
}

fn id(args: &[String]) -> Result<u64, CliError> {
    unsigned(&only(args, "member ID is not provided")?, 16)
        .map_err(|why| CliError::arguments(format!("bad member ID arg ({why}), expecting ID in Hex")))
}

fn urls(text: &str) -> Result<Vec<String>, CliError> {
    let urls: Vec<String> = text.split(',').filter(|url| !url.is_empty()).map(str::to_owned).collect();
    if urls.is_empty() {
        return Err(CliError::arguments("member peer urls not provided"));
    }
    urls.iter().try_for_each(|url| check_url(url)).map_err(CliError::error)?;
    Ok(urls)
}

/// Formats the reply to a membership change as JSON: the header, the affected member if any, and all members.
fn members_json(header: Option<&ResponseHeader>, one: Option<&Member>, all: &[Member]) -> String {
    json::object(&[
        ("header", json::header(header)),
        ("member", one.map(json::member).unwrap_or_default()),
        ("members", json::list(all.iter().map(json::member))),
    ])
}

pub(crate) async fn member(
    session: &Session,
    out: Output,
    command: flags::Member,
) -> Result<ExitCode, CliError> {
    let connect = async || Ok::<_, CliError>(ClusterClient::new(session.client.reach().await?));
    let cluster_id = |header: &Option<ResponseHeader>| header.unwrap_or_default().cluster_id;
    match command {
        flags::Member::Add { args, peer_urls, learner } => {
            let name = match &args[..] {
                [] => return Err(CliError::arguments("member name not provided")),
                [name] => name,
                _ => return Err(CliError::arguments("too many arguments")),
            };
            let request = MemberAddRequest { peer_ur_ls: urls(&peer_urls)?, is_learner: learner };
            let reply = connect().await?.member_add(request).await.map_err(failed)?.into_inner();
            let added = reply.member.clone().unwrap_or_default();
            let header = reply.header.as_ref();
            let simple = || {
                say!("Member {:16x} added to cluster {:16x}", added.id, cluster_id(&reply.header));
                say_environment(name, &added, &reply.members);
            };
            let fields = || {
                header_fields(header);
                member_fields(&added);
            };
            out.reply(&reply, || members_json(header, Some(&added), &reply.members), simple, fields)?;
            if reply.members.len() == 2 {
                eprintln!(
                    "hint: add `{name}` to the first member's --initial-cluster too; otherwise that member starts a new \
                     cluster if it loses its disk while the others are down"
                );
            }
        }
        flags::Member::Remove { args } => {
            let id = id(&args)?;
            let reply = connect().await?.member_remove(MemberRemoveRequest { id }).await.map_err(failed)?;
            let reply = reply.into_inner();
            let header = reply.header.as_ref();
            let simple = || say!("Member {id:16x} removed from cluster {:16x}", cluster_id(&reply.header));
            let json = || members_json(header, None, &reply.members);
            out.reply(&reply, json, simple, || header_fields(header))?;
        }
        flags::Member::Update { args, peer_urls } => {
            let id = id(&args)?;
            let request = MemberUpdateRequest { id, peer_ur_ls: urls(&peer_urls)? };
            let reply = connect().await?.member_update(request).await.map_err(failed)?.into_inner();
            let header = reply.header.as_ref();
            let simple = || say!("Member {id:16x} updated in cluster {:16x}", cluster_id(&reply.header));
            let json = || members_json(header, None, &reply.members);
            out.reply(&reply, json, simple, || header_fields(header))?;
        }
        flags::Member::Promote { args } => {
            let id = id(&args)?;
            let reply = connect().await?.member_promote(MemberPromoteRequest { id }).await.map_err(failed)?;
            let reply = reply.into_inner();
            let header = reply.header.as_ref();
            let simple = || say!("Member {id:16x} promoted in cluster {:16x}", cluster_id(&reply.header));
            let json = || members_json(header, None, &reply.members);
            out.reply(&reply, json, simple, || header_fields(header))?;
        }
        flags::Member::List { args: _, consistency } => {
            let request = MemberListRequest { linearizable: consistency != "s" };
            let reply = connect().await?.member_list(request).await.map_err(failed)?;
            list(out, &reply.into_inner())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the environment for starting a new member. Other unstarted members are omitted, because they have no name
/// yet.
fn say_environment(name: &str, added: &Member, all: &[Member]) {
    let named = |member: &Member| {
        let name = if member.id == added.id { name.to_owned() } else { member.name.clone() };
        if name.is_empty() {
            return Vec::new();
        }
        member.peer_ur_ls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>()
    };
    let all: Vec<String> = all.iter().flat_map(named).collect();
    say!("\nETCD_NAME={name:?}\nETCD_INITIAL_CLUSTER={:?}", all.join(","));
    say!("ETCD_INITIAL_ADVERTISE_PEER_URLS={:?}", added.peer_ur_ls.join(","));
    say!("ETCD_INITIAL_CLUSTER_STATE=\"existing\"");
}

fn member_fields(member: &Member) {
    say!("\"ID\" : {}\n\"Name\" : {}", member.id, quoted(member.name.as_bytes()));
    member.peer_ur_ls.iter().for_each(|url| say!("\"PeerURL\" : {}", quoted(url.as_bytes())));
    member.client_ur_ls.iter().for_each(|url| say!("\"ClientURL\" : {}", quoted(url.as_bytes())));
    say!("\"IsLearner\" : {}\n", member.is_learner);
}

fn list(out: Output, reply: &MemberListResponse) -> Result<(), CliError> {
    let row = |member: &Member| {
        let state = if member.name.is_empty() { "unstarted" } else { "started" };
        vec![
            format!("{:x}", member.id),
            state.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = reply.members.iter().map(row).collect();
    if out.format == Format::Table {
        table(&["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"], &rows);
        return Ok(());
    }
    let json = || match out.hex {
        true => hex_json(reply),
        false => members_json(reply.header.as_ref(), None, &reply.members),
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        reply.members.iter().for_each(member_fields);
    };
    out.reply(reply, json, || rows.iter().for_each(|row| say!("{}", row.join(", "))), fields)
}

/// Formats the member list as JSON with hexadecimal IDs. etcdctl spells a field `clientURLS` in this format.
fn hex_json(reply: &MemberListResponse) -> String {
    let hex = |id: u64| format!("\"{id:x}\"");
    let header = reply.header.unwrap_or_default();
    let header = json::full(&[
        ("cluster_id", hex(header.cluster_id)),
        ("member_id", hex(header.member_id)),
        ("raft_term", format!("{:x}", header.raft_term)),
    ]);
    let member = |member: &Member| {
        json::full(&[
            ("ID", hex(member.id)),
            ("name", json::text(&member.name)),
            ("peerURLs", json::texts(&member.peer_ur_ls)),
            ("clientURLS", json::texts(&member.client_ur_ls)),
        ])
    };
    json::full(&[("header", header), ("members", json::list(reply.members.iter().map(member)))])
}

/// Returns a separate client for each of the session's endpoints. If `all` is set, uses the client URLs of all the
/// cluster's members instead.
async fn endpoints(session: &Session, all: bool) -> Result<Vec<Client>, CliError> {
    let mut config = session.config.clone();
    if all {
        let members = session.client.members().await?;
        config.endpoints = members.into_iter().flat_map(|member| member.client_ur_ls).collect();
    }
    let client = Client::new(config)?;
    Ok((0..client.endpoints().len()).map(|at| client.pinned(at)).collect())
}

pub(crate) async fn endpoint(
    session: &Session,
    out: Output,
    command: flags::Endpoint,
) -> Result<ExitCode, CliError> {
    match command {
        flags::Endpoint::Health { args: _, cluster } => health(endpoints(session, cluster).await?, out).await,
        flags::Endpoint::Status { args: _, cluster } => status(endpoints(session, cluster).await?, out).await,
        flags::Endpoint::Hashkv { args: _, cluster, rev } => {
            let mut found = Vec::new();
            let mut failure = None;
            for client in endpoints(session, cluster).await? {
                match MaintenanceClient::new(client.channel()).hash_kv(HashKvRequest { revision: rev }).await
                {
                    Ok(reply) => found.push((client.endpoints()[0].clone(), reply.into_inner())),
                    Err(status) => failure = Some(failed(status).into()),
                }
            }
            if !found.is_empty() {
                hashes(out, &found)?;
            }
            failure.map_or(Ok(ExitCode::SUCCESS), Err)
        }
    }
}

fn hashes(out: Output, found: &[(String, HashKvResponse)]) -> Result<(), CliError> {
    let rows: Vec<Vec<String>> =
        found.iter().map(|(endpoint, reply)| vec![endpoint.clone(), reply.hash.to_string()]).collect();
    match out.format {
        Format::Simple => rows.iter().for_each(|row| say!("{}", row.join(", "))),
        Format::Table => table(&["ENDPOINT", "HASH"], &rows),
        Format::Json => {
            let line = |(endpoint, reply): &(String, HashKvResponse)| {
                let reply = json::object(&[
                    ("header", json::header(reply.header.as_ref())),
                    ("hash", reply.hash.to_string()),
                    ("compact_revision", reply.compact_revision.to_string()),
                    ("hash_revision", reply.hash_revision.to_string()),
                ]);
                json::full(&[("Endpoint", json::text(endpoint)), ("HashKV", reply)])
            };
            say!("{}", json::list(found.iter().map(line)));
        }
        Format::Fields => {
            for (endpoint, reply) in found {
                header_fields(reply.header.as_ref());
                say!("\"Endpoint\" : {}\n\"Hash\" : {}\n", quoted(endpoint.as_bytes()), reply.hash);
            }
        }
        Format::Protobuf => return Err(out.unsupported()),
    }
    Ok(())
}

struct Health {
    endpoint: String,
    took: String,
    error: String,
}

/// Describes the active alarms as etcdctl does. The text is empty if there are none, or if this client may not list
/// them.
async fn active_alarms(client: &Client) -> String {
    let listed = MaintenanceClient::new(client.channel()).alarm(AlarmRequest::default()).await;
    let alarms = match listed {
        Ok(reply) => reply.into_inner().alarms,
        Err(status) if status.code() == tonic::Code::DeadlineExceeded => {
            return format!("Unable to fetch the alarm list: {}", status.message());
        }
        Err(_) => Vec::new(),
    };
    let names: Vec<_> = alarms.iter().map(|raised| alarm_name(raised.alarm())).collect();
    if names.is_empty() { String::new() } else { format!("Active Alarm(s): {} ", names.join(" ")) }
}

fn alarm_name(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::None => "NONE",
        AlarmType::Nospace => "NOSPACE",
        AlarmType::Corrupt => "CORRUPT",
    }
}

async fn health(clients: Vec<Client>, out: Output) -> Result<ExitCode, CliError> {
    let mut found = Vec::new();
    for client in clients {
        let started = Instant::now();
        let error = match client.get("health").await {
            Err(error) if error.kind() != Some(ErrorKind::PermissionDenied) => CliError::from(error).text,
            _ => active_alarms(&client).await,
        };
        let took = format!("{:?}", started.elapsed());
        found.push(Health { endpoint: client.endpoints()[0].clone(), took, error });
    }
    match out.format {
        Format::Json => {
            let line = |one: &Health| {
                let error = if one.error.is_empty() { String::new() } else { json::text(&one.error) };
                let more: &[(&str, String)] = if error.is_empty() { &[] } else { &[("error", error)] };
                let fields = [
                    ("endpoint", json::text(&one.endpoint)),
                    ("health", one.error.is_empty().to_string()),
                    ("took", json::text(&one.took)),
                ];
                json::full(&[&fields[..], more].concat())
            };
            say!("{}", json::list(found.iter().map(line)));
        }
        Format::Table => {
            let line = |one: &Health| {
                vec![
                    one.endpoint.clone(),
                    one.error.is_empty().to_string(),
                    one.took.clone(),
                    one.error.clone(),
                ]
            };
            table(&["ENDPOINT", "HEALTH", "TOOK", "ERROR"], &found.iter().map(line).collect::<Vec<_>>());
        }
        Format::Fields => {
            for Health { endpoint, took, error } in &found {
                say!("\"Endpoint\" : {}\n\"Health\" : {}", quoted(endpoint.as_bytes()), error.is_empty());
                say!("\"Took\" : {took}\n\"Error\" : {error}\n");
            }
        }
        Format::Simple => {
            for Health { endpoint, took, error } in &found {
                match error.as_str() {
                    "" => say!("{endpoint} is healthy: successfully committed proposal: took = {took}"),
                    error => eprintln!("{endpoint} is unhealthy: failed to commit proposal: {error}"),
                }
            }
        }
        Format::Protobuf => return Err(out.unsupported()),
    }
    if found.iter().all(|one| one.error.is_empty()) {
        Ok(ExitCode::SUCCESS)
    } else {
        Err(CliError::error("unhealthy cluster"))
    }
}

async fn status(clients: Vec<Client>, out: Output) -> Result<ExitCode, CliError> {
    let mut found: Vec<(String, StatusResponse)> = Vec::new();
    let mut code = ExitCode::SUCCESS;
    for client in clients {
        let endpoint = client.endpoints()[0].clone();
        match client.status().await {
            Ok(reply) => found.push((endpoint, reply)),
            Err(error) => {
                let why = CliError::from(error).text;
                eprintln!("Failed to get the status of endpoint {endpoint} ({why})");
                code = ExitCode::FAILURE;
            }
        }
    }
    print_status(out, &found)?;
    Ok(code)
}

fn print_status(out: Output, found: &[(String, StatusResponse)]) -> Result<(), CliError> {
    let leads = |status: &StatusResponse| status.leader == status.header.unwrap_or_default().member_id;
    let row = |(endpoint, status): &(String, StatusResponse)| {
        vec![
            endpoint.clone(),
            format!("{:x}", status.header.unwrap_or_default().member_id),
            status.version.clone(),
            size(status.db_size),
            leads(status).to_string(),
            status.is_learner.to_string(),
            status.raft_term.to_string(),
            status.raft_index.to_string(),
            status.raft_applied_index.to_string(),
            status.errors.join(", "),
        ]
    };
    let rows: Vec<Vec<String>> = found.iter().map(row).collect();
    let head = [
        "ENDPOINT",
        "ID",
        "VERSION",
        "DB SIZE",
        "IS LEADER",
        "IS LEARNER",
        "RAFT TERM",
        "RAFT INDEX",
        "RAFT APPLIED INDEX",
        "ERRORS",
    ];
    match out.format {
        Format::Simple => rows.iter().for_each(|row| say!("{}", row.join(", "))),
        Format::Table => table(&head, &rows),
        Format::Json => say!("{}", json::list(found.iter().map(status_json))),
        Format::Fields => {
            for (endpoint, status) in found {
                header_fields(status.header.as_ref());
                say!("\"Version\" : {}\n\"DBSize\" : {}", quoted(status.version.as_bytes()), status.db_size);
                say!("\"Leader\" : {}\n\"IsLearner\" : {}", status.leader, status.is_learner);
                say!("\"RaftIndex\" : {}\n\"RaftTerm\" : {}", status.raft_index, status.raft_term);
                say!("\"RaftAppliedIndex\" : {}", status.raft_applied_index);
                say!(
                    "\"Errors\" : [{}]\n\"Endpoint\" : {}\n",
                    status.errors.join(" "),
                    quoted(endpoint.as_bytes())
                );
            }
        }
        Format::Protobuf => return Err(out.unsupported()),
    }
    Ok(())
}

fn status_json((endpoint, status): &(String, StatusResponse)) -> String {
    let status = json::object(&[
        ("header", json::header(status.header.as_ref())),
        ("version", json::text(&status.version)),
        ("dbSize", status.db_size.to_string()),
        ("leader", status.leader.to_string()),
        ("raftIndex", status.raft_index.to_string()),
        ("raftTerm", status.raft_term.to_string()),
        ("raftAppliedIndex", status.raft_applied_index.to_string()),
        ("errors", json::texts(&status.errors)),
        ("dbSizeInUse", status.db_size_in_use.to_string()),
        ("isLearner", status.is_learner.to_string()),
    ]);
    json::full(&[("Endpoint", json::text(endpoint)), ("Status", status)])
}

/// Formats a byte count in human-readable units, as etcdctl does.
pub(crate) fn size(bytes: i64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for next in ["kB", "MB", "GB", "TB"] {
        if value < 1000.0 {
            break;
        }
        value /= 1000.0;
        unit = next;
    }
    if value < 10.0 && unit != "B" { format!("{value:.1} {unit}") } else { format!("{value:.0} {unit}") }
}

pub(crate) async fn alarm(
    session: &Session,
    out: Output,
    command: flags::Alarm,
) -> Result<ExitCode, CliError> {
    let (action, verb, extra_args) = match command {
        flags::Alarm::Disarm { args } => (AlarmAction::Deactivate, "disarm", args),
        flags::Alarm::List { args } => (AlarmAction::Get, "list", args),
    };
    if !extra_args.is_empty() {
        return Err(CliError::arguments(format!("alarm {verb} command accepts no arguments")));
    }
    let request = AlarmRequest { action: action.into(), ..Default::default() };
    let mut maintenance = MaintenanceClient::new(session.client.reach().await?);
    let reply = maintenance.alarm(request).await.map_err(failed)?.into_inner();
    let json = || {
        let alarm = |raised: &kv_api::etcdserverpb::AlarmMember| {
            json::object(&[("memberID", raised.member_id.to_string()), ("alarm", raised.alarm.to_string())])
        };
        json::object(&[
            ("header", json::header(reply.header.as_ref())),
            ("alarms", json::list(reply.alarms.iter().map(alarm))),
        ])
    };
    let simple = || {
        for raised in &reply.alarms {
            say!("memberID:{} alarm:{} ", raised.member_id, alarm_name(raised.alarm()));
        }
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        for raised in &reply.alarms {
            say!("\"MemberID\" : {}\n\"AlarmType\" : {}\n", raised.member_id, alarm_name(raised.alarm()));
        }
    };
    out.reply(&reply, json, simple, fields)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn defrag(session: &Session, cluster: bool) -> Result<ExitCode, CliError> {
    let mut code = ExitCode::SUCCESS;
    for client in endpoints(session, cluster).await? {
        let endpoint = &client.endpoints()[0];
        let mut maintenance = MaintenanceClient::new(client.channel());
        match maintenance.defragment(DefragmentRequest {}).await.map_err(failed) {
            Ok(_) => say!("Finished defragmenting etcd member[{endpoint}]"),
            Err(error) => {
                let why = CliError::from(error).text;
                eprintln!("Failed to defragment etcd member[{endpoint}] ({why})");
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

pub(crate) async fn move_leader(session: &Session, args: &[String]) -> Result<ExitCode, CliError> {
    let target = only(args, "move-leader command needs 1 argument")?;
    let target_id = unsigned(&target, 16).map_err(CliError::arguments)?;
    let mut failure = None;
    for client in (0..session.client.endpoints().len()).map(|at| session.client.pinned(at)) {
        let status = match client.status().await {
            Ok(status) => status,
            Err(error) => {
                failure = Some(error.into());
                continue;
            }
        };
        let member = status.header.unwrap_or_default().member_id;
        if status.leader == member {
            let mut maintenance = MaintenanceClient::new(client.channel());
            maintenance.move_leader(MoveLeaderRequest { target_id }).await.map_err(failed)?;
            say!("Leadership transferred from {member:x} to {target_id:x}");
            return Ok(ExitCode::SUCCESS);
        }
    }
    let given = session.config.endpoints.join(" ");
    Err(failure.unwrap_or_else(|| CliError::arguments(format!("no leader endpoint given at [{given}]"))))
}
