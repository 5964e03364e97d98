//! The `txn` command. It reads conditions, success requests and failure requests from standard input. Each part ends
//! with a blank line, and each request takes the flags of its command.

use std::{io::BufRead, process::ExitCode};

use kv_api::etcdserverpb::{
    Compare, RequestOp, TxnResponse,
    compare::{CompareResult, CompareTarget, TargetUnion},
    request_op::Request,
    response_op::Response,
};
use kv_client::Txn;

use crate::{
    CliError,
    error::signed,
    flags::{self, Session},
    json,
    keys::{del_request, get_request, print_del, print_put, print_range, put_request},
    output::{Format, Output, header_fields},
    words::{split, unquoted},
};

pub(crate) async fn txn(
    session: &Session,
    out: Output,
    args: &[String],
    interactive: bool,
) -> Result<ExitCode, CliError> {
    if !args.is_empty() {
        return Err(CliError::arguments("txn command does not accept argument"));
    }
    let mut input = std::io::stdin().lock();
    let mut part = |title: &str| {
        if interactive {
            say!("{title}");
        }
        read_part(&mut input)
    };
    let when = part("compares:")?.iter().map(|line| compare(line)).collect::<Result<Vec<_>, _>>()?;
    let requests = |lines: Vec<String>| lines.iter().map(|line| request(line)).collect::<Result<Vec<_>, _>>();
    let then = requests(part("success requests (get, put, del):")?)?;
    let otherwise = requests(part("failure requests (get, put, del):")?)?;
    let reply = session.client.txn(Txn::new().when(when).then(then).or_else(otherwise)).await?;
    print(out, &reply)?;
    Ok(ExitCode::SUCCESS)
}

/// Reads lines up to a blank line. Fails if the input ends earlier, so that a truncated transaction never runs.
fn read_part(input: &mut impl BufRead) -> Result<Vec<String>, CliError> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        input.read_line(&mut line)?;
        match line.strip_suffix('\n') {
            None => return Err(CliError::input("EOF")),
            Some(line) if line.trim().is_empty() => return Ok(lines),
            Some(line) => lines.push(line.trim().to_owned()),
        }
    }
}

fn print(out: Output, reply: &TxnResponse) -> Result<(), CliError> {
    match out.format {
        Format::Simple => say!("{}", if reply.succeeded { "SUCCESS" } else { "FAILURE" }),
        Format::Fields => {
            header_fields(reply.header.as_ref());
            say!("\"Succeeded\" : {}", reply.succeeded);
        }
        _ => return out.reply(reply, || json_of(reply), || {}, || {}),
    }
    for response in reply.responses.iter().filter_map(|op| op.response.as_ref()) {
        if out.format == Format::Simple {
            say!();
        }
        match response {
            Response::ResponsePut(reply) => print_put(out, reply)?,
            Response::ResponseRange(reply) => print_range(out, reply)?,
            Response::ResponseDeleteRange(reply) => print_del(out, reply)?,
            Response::ResponseTxn(_) => {}
        }
    }
    Ok(())
}

fn json_of(reply: &TxnResponse) -> String {
    let response = |response: &Response| {
        let (name, reply) = match response {
            Response::ResponsePut(reply) => ("response_put", json::put(reply)),
            Response::ResponseRange(reply) => ("response_range", json::range(reply)),
            Response::ResponseDeleteRange(reply) => ("response_delete_range", json::delete(reply)),
            Response::ResponseTxn(reply) => ("response_txn", json_of(reply)),
        };
        json::full(&[("Response", json::full(&[(name, reply)]))])
    };
    let responses = reply.responses.iter().filter_map(|op| op.response.as_ref()).map(response);
    json::object(&[
        ("header", json::header(reply.header.as_ref())),
        ("succeeded", reply.succeeded.to_string()),
        ("responses", json::list(responses)),
    ])
}

/// Parses a condition such as `value("key") = "value"` or `mod("key") > "0"`.
fn compare(line: &str) -> Result<Compare, CliError> {
    let bad = |why: &str| CliError::input(format!("malformed comparison: {line}{why}"));
    let (target, rest) = line.split_once('(').ok_or_else(|| bad(""))?;
    let (key, rest) = unquoted(rest.trim_start()).ok_or_else(|| bad(" (the key must be in quotes)"))?;
    let rest = rest.trim_start().strip_prefix(')').ok_or_else(|| bad(""))?.trim_start();
    let (operator, rest) = rest.split_once('"').ok_or_else(|| bad(" (the value must be in quotes)"))?;
    let (value, _) = unquoted(&format!("\"{rest}"))
        .map(|(value, after)| (value, after.to_owned()))
        .ok_or_else(|| bad(""))?;
    let result = match operator.trim() {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(bad(" (the operator must be =, !=, < or >)")),
    };
    let number = |base| {
        let text = String::from_utf8_lossy(&value);
        signed(&text, base).map_err(|_| CliError::input(format!("invalid txn compare request: {line}")))
    };
    let (target, to) = match target.trim() {
        "value" | "val" => (CompareTarget::Value, TargetUnion::Value(value.clone().into())),
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(number(10)?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        other => return Err(bad(&format!(" (unknown target {other})"))),
    };
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(to),
        ..Default::default()
    })
}

/// Parses `put key value`, `get key [end]` or `del key [end]`, with the flags of these commands.
fn request(line: &str) -> Result<RequestOp, CliError> {
    let words = split(line).map_err(|why| CliError::input(format!("invalid txn request: {line}: {why}")))?;
    if words.len() < 2 {
        return Err(CliError::input(format!("invalid txn compare request: {line}")));
    }
    let bad = |why: String| CliError::input(format!("invalid txn request: {line}{why}"));
    let read = flags::parse::<flags::Request>(words).map_err(|_| bad(String::new()))?;
    let request = match read {
        flags::Request::Put(put) => put_request(put, false).map(Request::RequestPut),
        flags::Request::Get(get) => get_request(get).map(Request::RequestRange),
        flags::Request::Del(del) => del_request(&del).map(Request::RequestDeleteRange),
    };
    let request = request.map_err(|failure| bad(format!(": {}", failure.text)))?;
    Ok(RequestOp { request: Some(request) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read() {
        let read = compare("mod(\"a key\") > \"7\"").expect("good");
        assert_eq!(read.key, "a key");
        assert_eq!(read.target_union, Some(TargetUnion::ModRevision(7)));
        for wrong in ["mod(\"k\") ~ \"7\"", "size(\"k\") = \"7\"", "mod(k) = \"7\"", "mod(\"k\") = 7"] {
            assert_eq!(compare(wrong).expect_err(wrong).code, 3);
        }
    }

    #[test]
    fn requests_take_the_flags_of_their_commands() {
        let Some(Request::RequestDeleteRange(del)) = request("del t1 --prev-kv").expect("good").request
        else {
            panic!("another request");
        };
        assert!(del.prev_kv);
        let Some(Request::RequestRange(get)) = request("get foo --prefix").expect("good").request else {
            panic!("another request");
        };
        assert_eq!(get.range_end, "fop");
        assert!(request("get foo --bogus").is_err() && request("put a").is_err());
    }

    #[test]
    fn a_part_ends_with_a_blank_line() {
        let mut input = &b"a\n b \n\nc"[..];
        assert_eq!(read_part(&mut input).expect("a part"), ["a", "b"]);
        assert_eq!(read_part(&mut input).expect_err("cut off").text, "EOF");
    }
}
