//! The v2 commands for keys and directories, such as get, set, mk, rm, ls and watch.

use std::io::Read as _;

use clap::Subcommand;
use http::Method;
use serde_json::Value;

use super::{
    CliError, Format, Outcome,
    client::{Answer, Body, Client, escaped, form},
};

#[derive(Subcommand)]
pub(super) enum Command {
    /// Retrieve the value of a key
    Get {
        key: Option<String>,
        /// Accepted for compatibility with etcdctl: a single value needs no sorting
        #[arg(long, hide = true)]
        sort: bool,
        /// Confirm with the leader that the result is up to date
        #[arg(short, long)]
        quorum: bool,
    },
    /// List a directory
    Ls {
        #[arg(default_value = "/")]
        key: String,
        /// Accepted for compatibility with etcdctl: lists are always sorted
        #[arg(long, hide = true)]
        sort: bool,
        /// List subdirectories recursively
        #[arg(short, long)]
        recursive: bool,
        /// Put a slash after directories
        #[arg(short)]
        p: bool,
        /// Confirm with the leader that the result is up to date
        #[arg(short, long)]
        quorum: bool,
    },
    /// Set the value of a key
    Set {
        key: Option<String>,
        // `value` is separate from `rest`, because a list that allowed hyphens would swallow the flags after it.
        #[arg(allow_hyphen_values = true)]
        value: Option<String>,
        #[arg(hide = true)]
        rest: Vec<String>,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
        /// Set the key only if it currently has this value
        #[arg(long)]
        swap_with_value: Option<String>,
        /// Set the key only if it was last changed at this index
        #[arg(long, default_value_t = 0)]
        swap_with_index: u64,
    },
    /// Create a key; fail if it already exists
    Mk {
        args: Vec<String>,
        /// Create an in-order key in this directory
        #[arg(long)]
        in_order: bool,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
    },
    /// Set the value of a key that exists
    Update {
        args: Vec<String>,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
    },
    /// Create a directory; fail if it already exists
    Mkdir {
        key: Option<String>,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
    },
    /// Create a directory, or change its time to live
    Setdir {
        key: Option<String>,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
    },
    /// Change the time to live of an existing directory
    Updatedir {
        key: Option<String>,
        /// Time to live in seconds
        #[arg(long, default_value_t = 0)]
        ttl: u64,
    },
    /// Remove a key, or a directory
    Rm {
        key: Option<String>,
        /// Allow removing an empty directory
        #[arg(long)]
        dir: bool,
        /// Remove a directory with its contents
        #[arg(short, long)]
        recursive: bool,
        /// Remove the key only if it currently has this value
        #[arg(long)]
        with_value: Option<String>,
        /// Remove the key only if it was last changed at this index
        #[arg(long, default_value_t = 0)]
        with_index: u64,
    },
    /// Remove a key, or an empty directory
    Rmdir { key: Option<String> },
    /// Wait for a change of a key
    Watch {
        key: Option<String>,
        /// Follow events until interrupted
        #[arg(short, long)]
        forever: bool,
        /// Watch for changes after this index
        #[arg(long, default_value_t = 0)]
        after_index: u64,
        /// Also watch all keys below this one
        #[arg(short, long)]
        recursive: bool,
    },
    /// Run a command for each change of a key
    ExecWatch {
        key: Option<String>,
        /// Watch for changes after this index
        #[arg(long, default_value_t = 0)]
        after_index: u64,
        /// Also watch all keys below this one
        #[arg(short, long)]
        recursive: bool,
        /// Command to run; the change is passed in ETCD_WATCH_* variables
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        exec: Vec<String>,
    },
}

fn needed(key: Option<String>) -> Result<String, CliError> {
    key.ok_or_else(|| CliError::arguments("key required"))
}

/// Returns the key and value arguments. A missing value is read from standard input.
fn pair(args: Vec<String>) -> Result<(String, String), CliError> {
    let mut args = args.into_iter();
    let key = needed(args.next())?;
    if let Some(value) = args.next() {
        return Ok((key, value));
    }
    let mut value = String::new();
    match std::io::stdin().read_to_string(&mut value) {
        Ok(read) if read > 0 => Ok((key, value)),
        Ok(_) => Err(CliError::arguments("value required")),
        Err(error) => Err(CliError::arguments(format!("could not read the value: {error}"))),
    }
}

/// Returns a key's URL path in canonical form, since the server redirects any other form.
fn path(key: &str) -> String {
    let mut parts = Vec::new();
    for part in key.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    format!("/v2/keys/{}", escaped(&parts.join("/"), "/"))
}

/// The form fields of a request.
#[derive(Default)]
struct Fields {
    pairs: Vec<(&'static str, String)>,
}

impl Fields {
    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.pairs.push((name, value.to_string()));
        self
    }

    fn number(self, name: &'static str, number: u64) -> Self {
        if number == 0 { self } else { self.with(name, number) }
    }

    fn flag(self, name: &'static str, is_set: bool) -> Self {
        if is_set { self.with(name, true) } else { self }
    }

    fn text(self, name: &'static str, text: Option<String>) -> Self {
        match text {
            Some(text) => self.with(name, text),
            None => self,
        }
    }
}

pub(super) async fn perform(client: &Client, format: Format, command: Command) -> Outcome {
    let put = async |key: &str, fields: Fields| {
        client.call(Method::PUT, &path(key), Body::Form(fields.pairs)).await
    };
    let dir = async |key: Option<String>, ttl, exists: Option<bool>| {
        let key = needed(key)?;
        let fields = Fields::default().with("dir", true).number("ttl", ttl);
        let fields = fields.text("prevExist", exists.map(|exists| exists.to_string()));
        print_change(format, &put(&key, fields).await?, true)
    };
    match command {
        Command::Get { key, sort: _, quorum } => {
            let answer = read(client, &needed(key)?, Fields::default().flag("quorum", quorum)).await?;
            let json = answer.good()?;
            if json["node"]["dir"] == true {
                let text = format!("{}: is a directory", text(&json["node"]["key"]));
                eprintln!("{text}");
                return Err(CliError::arguments(""));
            }
            print(format, &answer, &json);
            Ok(())
        }
        Command::Ls { key, sort: _, recursive, p, quorum } => {
            let fields = Fields::default().flag("recursive", recursive).flag("quorum", quorum);
            let answer = read(client, &key, fields.with("sorted", true)).await?;
            let json = answer.good()?;
            if format != Format::Simple {
                print(format, &answer, &json);
                return Ok(());
            }
            let node = &json["node"];
            if node["dir"] != true {
                say!("{}", text(&node["key"]));
            }
            list(node, p);
            Ok(())
        }
        Command::Set { key, value, rest, ttl, swap_with_value, swap_with_index } => {
            let args = key.into_iter().chain(value).chain(rest).collect();
            let (key, value) = pair(args)?;
            let fields = Fields::default().with("value", value).number("ttl", ttl);
            let fields = fields.text("prevValue", swap_with_value.filter(|value| !value.is_empty()));
            print_change(format, &put(&key, fields.number("prevIndex", swap_with_index)).await?, false)
        }
        Command::Mk { args, in_order, ttl } => {
            let (key, value) = pair(args)?;
            let fields = Fields::default().with("value", value).number("ttl", ttl);
            let answer = match in_order {
                true => client.call(Method::POST, &path(&key), Body::Form(fields.pairs)).await?,
                false => put(&key, fields.with("prevExist", false)).await?,
            };
            print_change(format, &answer, false)
        }
        Command::Update { args, ttl } => {
            let (key, value) = pair(args)?;
            let fields = Fields::default().with("value", value).number("ttl", ttl);
            print_change(format, &put(&key, fields.with("prevExist", true)).await?, false)
        }
        Command::Mkdir { key, ttl } => dir(key, ttl, Some(false)).await,
        Command::Setdir { key, ttl } => dir(key, ttl, None).await,
        Command::Updatedir { key, ttl } => dir(key, ttl, Some(true)).await,
        Command::Rm { key, dir, recursive, with_value, with_index } => {
            let fields = Fields::default().flag("dir", dir).flag("recursive", recursive);
            let fields = fields.text("prevValue", with_value).number("prevIndex", with_index);
            remove(client, format, &needed(key)?, fields).await
        }
        Command::Rmdir { key } => {
            remove(client, format, &needed(key)?, Fields::default().with("dir", true)).await
        }
        Command::Watch { key, forever, after_index, recursive } => {
            let mut watch = Watch::new(client, &needed(key)?, after_index, recursive);
            loop {
                let (answer, json) = watch.next().await?;
                if recursive {
                    say!("[{}] {}", text(&json["action"]), text(&json["node"]["key"]));
                }
                print(format, &answer, &json);
                if !forever {
                    return Ok(());
                }
            }
        }
        Command::ExecWatch { key, after_index, recursive, exec } => {
            let wrong = || CliError::arguments("key and command to exec required");
            let key = key.ok_or_else(wrong)?;
            let (program, args) = exec.split_first().ok_or_else(wrong)?;
            let mut watch = Watch::new(client, &key, after_index, recursive);
            loop {
                let (_, json) = watch.next().await?;
                let node = &json["node"];
                let status = tokio::process::Command::new(program)
                    .args(args)
                    .env("ETCD_WATCH_ACTION", text(&json["action"]))
                    .env("ETCD_WATCH_MODIFIED_INDEX", node["modifiedIndex"].to_string())
                    .env("ETCD_WATCH_KEY", text(&node["key"]))
                    .env("ETCD_WATCH_VALUE", text(&node["value"]))
                    .status();
                if let Err(error) = status.await {
                    return Err(CliError::arguments(format!("could not run {program}: {error}")));
                }
            }
        }
    }
}

async fn read(client: &Client, key: &str, fields: Fields) -> Result<Answer, CliError> {
    client.call(Method::GET, &format!("{}?{}", path(key), form(&fields.pairs)), Body::Nothing).await
}

async fn remove(client: &Client, format: Format, key: &str, fields: Fields) -> Outcome {
    let path = format!("{}?{}", path(key), form(&fields.pairs));
    let answer = client.call(Method::DELETE, &path, Body::Nothing).await?;
    let is_dir = answer.json()["node"]["dir"] == true;
    print_change(format, &answer, is_dir)
}

/// A watch that yields one key change at a time by long polling. Changes to directories themselves are skipped.
struct Watch<'c> {
    client: &'c Client,
    path: String,
    recursive: bool,
    next: u64,
}

impl<'c> Watch<'c> {
    fn new(client: &'c Client, key: &str, after: u64, recursive: bool) -> Self {
        let next = if after == 0 { 0 } else { after + 1 };
        Self { client, path: path(key), recursive, next }
    }

    async fn next(&mut self) -> Result<(Answer, Value), CliError> {
        loop {
            let fields = Fields::default().with("wait", true).flag("recursive", self.recursive);
            let fields = form(&fields.number("waitIndex", self.next).pairs);
            let answer = self.client.wait(&format!("{}?{fields}", self.path)).await?;
            // A long poll that sees no change eventually ends with an empty body.
            if answer.text.trim().is_empty() {
                continue;
            }
            let json = answer.good()?;
            self.next = json["node"]["modifiedIndex"].as_u64().unwrap_or(0) + 1;
            if json["node"]["dir"] != true {
                return Ok((answer, json));
            }
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Prints a change. The simple format prints nothing for a directory.
fn print_change(format: Format, answer: &Answer, is_dir: bool) -> Outcome {
    let json = answer.good()?;
    if !is_dir || format != Format::Simple {
        print(format, answer, &json);
    }
    Ok(())
}

fn print(format: Format, answer: &Answer, json: &Value) {
    let node = &json["node"];
    let before = &json["prevNode"];
    let deleted = json["action"] == "delete";
    match format {
        Format::Simple if deleted => say!("PrevNode.Value: {}", text(&before["value"])),
        Format::Simple => say!("{}", text(&node["value"])),
        Format::Extended => {
            say!("Key: {}", text(&node["key"]));
            say!("Created-Index: {}", node["createdIndex"].as_u64().unwrap_or(0));
            say!("Modified-Index: {}", node["modifiedIndex"].as_u64().unwrap_or(0));
            if before.is_object() {
                say!("PrevNode.Value: {}", text(&before["value"]));
            }
            let index = answer.headers.get("x-etcd-index").and_then(|index| index.to_str().ok());
            say!("TTL: {}\nIndex: {}", node["ttl"].as_u64().unwrap_or(0), index.unwrap_or("0"));
            if !deleted {
                say!("\n{}", text(&node["value"]));
            }
        }
        Format::Json => say!("{}", answer.text.trim()),
    }
}

fn list(node: &Value, slashes: bool) {
    for below in node["nodes"].as_array().into_iter().flatten() {
        let slash = if slashes && below["dir"] == true { "/" } else { "" };
        say!("{}{slash}", text(&below["key"]));
        list(below, slashes);
    }
}
