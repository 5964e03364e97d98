//! The `lease` commands: `grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::{process::ExitCode, time::Duration};

use kv_api::{
    ErrorKind,
    etcdserverpb::{
        LeaseGrantRequest, LeaseKeepAliveResponse, LeaseLeasesRequest, LeaseRevokeRequest,
        LeaseTimeToLiveResponse, lease_client::LeaseClient,
    },
};

use crate::{
    CliError,
    error::signed,
    flags::{self, Session, only},
    json,
    output::{Format, Output, header_fields, quoted},
};

fn id(args: &[String], wrong: &str) -> Result<i64, CliError> {
    signed(&only(args, wrong)?, 16)
        .map_err(|why| CliError::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

/// Builds a JSON object that starts with the header's fields, which are included even if empty.
fn with_header(header: Option<&kv_api::etcdserverpb::ResponseHeader>, more: Vec<(&str, String)>) -> String {
    json::full(&[json::header_fields(header), more].concat())
}

/// Creates an error that names the failed operation.
fn within(what: &str, status: tonic::Status) -> CliError {
    let failure = CliError::from(kv_client::Error::from(status));
    CliError { text: format!("{what} ({})", failure.text), ..failure }
}

pub(crate) async fn lease(
    session: &Session,
    out: Output,
    command: flags::Lease,
) -> Result<ExitCode, CliError> {
    let client = &session.client;
    let failed = kv_client::Error::from;
    match command {
        flags::Lease::Grant { args } => {
            let ttl = only(&args, "lease grant command needs TTL argument")?;
            let ttl = signed(&ttl, 10).map_err(|why| CliError::arguments(format!("bad TTL ({why})")))?;
            let request = LeaseGrantRequest { ttl, id: 0 };
            let reply = LeaseClient::new(client.reach().await?).lease_grant(request).await;
            let reply = reply.map_err(|status| within("failed to grant lease", status))?.into_inner();
            let id = reply.id;
            let ttl = reply.ttl;
            let json = || {
                let more = vec![
                    ("ID", id.to_string()),
                    ("TTL", ttl.to_string()),
                    ("Error", json::text(&reply.error)),
                ];
                with_header(reply.header.as_ref(), more)
            };
            let fields = || {
                header_fields(reply.header.as_ref());
                say!("\"ID\" : {id}\n\"TTL\" : {ttl}");
            };
            out.reply(&reply, json, || say!("lease {id:016x} granted with TTL({ttl}s)"), fields)?;
        }
        flags::Lease::Revoke { args } => {
            let id = id(&args, "lease revoke command needs 1 argument")?;
            let request = LeaseRevokeRequest { id };
            let reply = LeaseClient::new(client.reach().await?).lease_revoke(request).await;
            let reply = reply.map_err(|status| within("failed to revoke lease", status))?.into_inner();
            out.done(&reply, reply.header.as_ref(), &format!("lease {id:016x} revoked"))?;
        }
        flags::Lease::Timetolive { args, keys } => {
            let id = id(&args, "lease timetolive command needs lease ID as argument")?;
            time_to_live(out, &client.lease_time_to_live(id, keys).await?, keys)?;
        }
        flags::Lease::List { args: _ } => {
            let reply = LeaseClient::new(client.reach().await?).lease_leases(LeaseLeasesRequest {}).await;
            let reply = reply.map_err(failed)?.into_inner();
            let json = || {
                let leases = reply.leases.iter().map(|lease| json::full(&[("id", lease.id.to_string())]));
                with_header(reply.header.as_ref(), vec![("leases", json::list(leases))])
            };
            let simple = || {
                say!("found {} leases", reply.leases.len());
                reply.leases.iter().for_each(|lease| say!("{:016x}", lease.id));
            };
            let fields = || {
                header_fields(reply.header.as_ref());
                reply.leases.iter().for_each(|lease| say!("\"ID\" : {}", lease.id));
            };
            out.reply(&reply, json, simple, fields)?;
        }
        flags::Lease::KeepAlive { args, once } => {
            let id = id(&args, "lease keep-alive command needs lease ID as argument")?;
            loop {
                let reply = renew(session, id).await?;
                if reply.ttl <= 0 && once {
                    return Err(CliError::from(kv_client::Error::Etcd(ErrorKind::LeaseNotFound)).with_code(2));
                }
                if reply.ttl <= 0 {
                    say!("lease {id:016x} expired or revoked.");
                    return Ok(ExitCode::SUCCESS);
                }
                renewed(out, &reply)?;
                if once {
                    return Ok(ExitCode::SUCCESS);
                }
                tokio::time::sleep(Duration::from_secs_f64(reply.ttl as f64 / 3.0)).await;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn renew(session: &Session, id: i64) -> Result<LeaseKeepAliveResponse, CliError> {
    Ok(session.client.lease_renew(id).await?)
}

fn renewed(out: Output, reply: &LeaseKeepAliveResponse) -> Result<(), CliError> {
    let id = reply.id;
    let ttl = reply.ttl;
    let json = || with_header(reply.header.as_ref(), vec![("ID", id.to_string()), ("TTL", ttl.to_string())]);
    let fields = || {
        header_fields(reply.header.as_ref());
        say!("\"ID\" : {id}\n\"TTL\" : {ttl}");
    };
    out.reply(reply, json, || say!("lease {id:016x} keepalived with TTL({ttl})"), fields)
}

fn time_to_live(out: Output, reply: &LeaseTimeToLiveResponse, keys: bool) -> Result<(), CliError> {
    let LeaseTimeToLiveResponse { id, ttl, granted_ttl, .. } = *reply;
    if granted_ttl == 0 && ttl == -1 && out.format == Format::Simple {
        say!("lease {id:016x} already expired");
        return Ok(());
    }
    let json = || {
        let names = json::list(reply.keys.iter().map(|key| json::base64(key)));
        let more = vec![
            ("id", id.to_string()),
            ("ttl", ttl.to_string()),
            ("granted-ttl", granted_ttl.to_string()),
            ("keys", if reply.keys.is_empty() { "null".to_owned() } else { names }),
        ];
        with_header(reply.header.as_ref(), more)
    };
    let simple = || {
        let mut text = format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)");
        if keys {
            let names: Vec<String> = reply.keys.iter().map(|key| out.text(key)).collect();
            text.push_str(&format!(", attached keys([{}])", names.join(" ")));
        }
        say!("{text}");
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        say!("\"ID\" : {id}\n\"TTL\" : {ttl}\n\"GrantedTTL\" : {granted_ttl}");
        reply.keys.iter().for_each(|key| say!("\"Key\" : {}", quoted(key)));
    };
    out.reply(reply, json, simple, fields)
}
