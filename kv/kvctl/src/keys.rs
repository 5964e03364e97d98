//! The commands `put`, `get`, `del` and `compaction`.

use std::{
    io::{IsTerminal as _, Read as _},
    os::unix::ffi::OsStringExt as _,
    process::ExitCode,
};

use bytes::Bytes;
use kv_api::{
    etcdserverpb::{
        DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
        range_request::{SortOrder, SortTarget},
    },
    prefix_end,
};

use crate::{
    CliError,
    error::signed,
    flags::{self, Session, only},
    json,
    output::{Format, Output, header_fields, pair_fields},
};

/// Returns the start and end of the key range that a command selects.
pub(crate) fn range_of(keys: &flags::Keys) -> Result<(Bytes, Bytes), CliError> {
    let bytes = |at: usize| keys.args.get(at).map(|text| Bytes::from(text.clone().into_vec()));
    let key = bytes(0).unwrap_or_default();
    let end = bytes(1);
    let everything = (Bytes::from_static(&[0]), Bytes::from_static(&[0]));
    Ok(match (end, keys.prefix, keys.from_key) {
        (_, true, true) => {
            let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
            return Err(CliError::arguments(text));
        }
        (Some(_), true, _) | (Some(_), _, true) => {
            let text = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
            return Err(CliError::arguments(text));
        }
        (None, true, _) | (None, _, true) if key.is_empty() => everything,
        (None, true, _) => (key.clone(), prefix_end(&key)),
        (None, _, true) => (key, Bytes::from_static(&[0])),
        (Some(end), ..) => (key, end),
        (None, false, false) => (key, Bytes::new()),
    })
}

pub(crate) async fn put(session: &Session, out: Output, command: flags::Put) -> Result<ExitCode, CliError> {
    let request = put_request(command, true)?;
    print_put(out, &session.client.put_with(request).await?)?;
    Ok(ExitCode::SUCCESS)
}

/// Builds a put request. If `input` is set, a missing value is read from standard input.
pub(crate) fn put_request(command: flags::Put, input: bool) -> Result<PutRequest, CliError> {
    let wrong = || CliError::arguments("put command needs 1 argument and input from stdin or 2 arguments");
    let mut args = command.args.into_iter();
    let key = args.next().ok_or_else(wrong)?;
    let value = args.next();
    let lease = match &command.lease {
        None => 0,
        Some(id) => signed(id, 16)
            .map_err(|why| CliError::arguments(format!("bad lease ID ({why}), expecting ID in Hex")))?,
    };
    let value = match value {
        Some(_) if command.ignore_value => {
            let text = "put command needs only 1 argument when 'ignore-value' is set";
            return Err(CliError::arguments(text));
        }
        None if command.ignore_value => Vec::new(),
        Some(_) if command.secret => {
            return Err(CliError::arguments(
                "with --secret, leave the value out: it is prompted for, or read from a pipe",
            ));
        }
        None if command.secret && input && std::io::stdin().is_terminal() => {
            crate::password::secret(&key.to_string_lossy())?.into_bytes()
        }
        Some(value) => value.into_vec(),
        None if input => {
            let mut value = Vec::new();
            std::io::stdin().read_to_end(&mut value)?;
            // Empty input counts as a missing value, not as an empty value.
            if value.is_empty() {
                return Err(wrong());
            }
            value
        }
        None => return Err(wrong()),
    };
    Ok(PutRequest {
        key: key.into_vec().into(),
        value: value.into(),
        lease,
        prev_kv: command.prev_kv,
        ignore_value: command.ignore_value,
        ignore_lease: command.ignore_lease,
    })
}

pub(crate) fn print_put(out: Output, reply: &PutResponse) -> Result<(), CliError> {
    let simple = || {
        say!("OK");
        reply.prev_kv.iter().for_each(|pair| out.pair(pair));
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        reply.prev_kv.iter().for_each(|pair| pair_fields("Prev", pair));
    };
    out.reply(reply, || json::put(reply), simple, fields)
}

pub(crate) async fn get(session: &Session, out: Output, command: flags::Get) -> Result<ExitCode, CliError> {
    let value_only = command.print_value_only;
    let count_only = command.count_only;
    let request = get_request(command)?;
    if value_only && out.format != Format::Simple {
        return Err(CliError::arguments("print-value-only is only for `--write-out=simple`"));
    }
    if count_only && out.format != Format::Fields {
        return Err(CliError::arguments("--count-only is only for `--write-out=fields`"));
    }
    let reply = session.client.range(request).await?;
    if value_only {
        reply.kvs.iter().for_each(|pair| out.line(&pair.value));
    } else {
        print_range(out, &reply)?;
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn get_request(command: flags::Get) -> Result<RangeRequest, CliError> {
    if command.keys.args.is_empty() {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(CliError::arguments(text));
    }
    if command.keys_only && command.count_only {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(CliError::arguments(text));
    }
    let serializable = match command.consistency.as_str() {
        "l" => false,
        "s" => true,
        other => return Err(CliError::feature(format!("unknown consistency flag {other:?}"))),
    };
    let (key, range_end) = range_of(&command.keys)?;
    let sort_order = match command.order.to_ascii_uppercase().as_str() {
        "ASCEND" => Some(SortOrder::Ascend),
        "DESCEND" => Some(SortOrder::Descend),
        "" => None,
        _ => return Err(CliError::feature(format!("bad sort order {}", command.order))),
    };
    let sort_target = match command.sort_by.to_ascii_uppercase().as_str() {
        "" | "KEY" => SortTarget::Key,
        "CREATE" => SortTarget::Create,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => return Err(CliError::feature(format!("bad sort target {}", command.sort_by))),
    };
    let by_itself = if sort_target == SortTarget::Key { SortOrder::None } else { SortOrder::Ascend };
    Ok(RangeRequest {
        key,
        range_end,
        limit: command.limit,
        revision: command.rev,
        sort_order: sort_order.unwrap_or(by_itself).into(),
        sort_target: sort_target.into(),
        serializable,
        keys_only: command.keys_only,
        count_only: command.count_only,
        ..Default::default()
    })
}

pub(crate) fn print_range(out: Output, reply: &RangeResponse) -> Result<(), CliError> {
    let fields = || {
        header_fields(reply.header.as_ref());
        reply.kvs.iter().for_each(|pair| pair_fields("", pair));
        say!("\"More\" : {}\n\"Count\" : {}", reply.more, reply.count);
    };
    out.reply(reply, || json::range(reply), || reply.kvs.iter().for_each(|pair| out.pair(pair)), fields)
}

pub(crate) async fn del(session: &Session, out: Output, command: flags::Del) -> Result<ExitCode, CliError> {
    print_del(out, &session.client.delete_with(del_request(&command)?).await?)?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn del_request(command: &flags::Del) -> Result<DeleteRangeRequest, CliError> {
    if !(1..=2).contains(&command.keys.args.len()) {
        let text = "del command needs one argument as key and an optional argument as range_end";
        return Err(CliError::arguments(text));
    }
    let (key, range_end) = range_of(&command.keys)?;
    Ok(DeleteRangeRequest { key, range_end, prev_kv: command.prev_kv })
}

pub(crate) fn print_del(out: Output, reply: &DeleteRangeResponse) -> Result<(), CliError> {
    let simple = || {
        say!("{}", reply.deleted);
        reply.prev_kvs.iter().for_each(|pair| out.pair(pair));
    };
    let fields = || {
        header_fields(reply.header.as_ref());
        say!("\"Deleted\" : {}", reply.deleted);
        reply.prev_kvs.iter().for_each(|pair| pair_fields("Prev", pair));
    };
    out.reply(reply, || json::delete(reply), simple, fields)
}

pub(crate) async fn compact(
    session: &Session,
    args: &[String],
    physical: bool,
) -> Result<ExitCode, CliError> {
    let revision = only(args, "compaction command needs 1 argument")?;
    let revision = signed(&revision, 10).map_err(CliError::error)?;
    session.client.compact(revision, physical).await?;
    say!("compacted revision {revision}");
    Ok(ExitCode::SUCCESS)
}
