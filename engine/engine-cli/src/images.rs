//! Subcommands that transfer, tag and remove images.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read, Write};

use quiet_stdout::say;
use serde_json::json;

use crate::auth;
use crate::flags::Options;
use crate::http::{Body, CliError, Client, escape, reason};
use crate::life::each;
use crate::streams::{ProgressOutput, check_name, progress, pull_shown, repository, tagged};

fn open(path: &str) -> Result<File, CliError> {
    File::open(path).map_err(|error| CliError::Usage(format!("open {path}: {}", reason(&error))))
}

pub(crate) fn pull(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = options.arg(0);
    check_name(&name)?;
    let quiet = options.is_set("quiet")?;
    let all = all_tags(&name, options)?;
    if !all && tagged(&name) != name && !quiet {
        say!("Using default tag: latest");
    }
    let shown = if quiet { ProgressOutput::Nowhere } else { ProgressOutput::Out };
    let (repository, tag) = if all { (name.as_str(), "") } else { repository(&name) };
    pull_shown(client, repository, tag, &options.text("platform"), shown)?;
    say!("{}", whole(&if all { name } else { tagged(&name) }));
    Ok(0)
}

/// Reads `--all-tags`, which is valid only for a name without a tag.
fn all_tags(name: &str, options: &Options<'_>) -> Result<bool, CliError> {
    let all = options.is_set("all-tags")?;
    if all && tagged(name) == name {
        return Err(CliError::Usage("tag can't be used with --all-tags/-a".into()));
    }
    Ok(all)
}

/// Expands an image name to include its registry, so that `alpine` becomes `docker.io/library/alpine`.
fn whole(name: &str) -> String {
    match name.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
        None => format!("docker.io/library/{name}"),
    }
}

pub(crate) fn push(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let name = options.arg(0);
    if name.contains('@') {
        return Err(CliError::Usage("cannot push a digest reference".into()));
    }
    let all = all_tags(&name, options)?;
    let (repository, tag) = if all { (name.as_str(), "") } else { repository(&name) };
    let quiet = options.is_set("quiet")?;
    if !all && tagged(&name) != name && !quiet {
        say!("Using default tag: latest");
    }
    let path = format!("/images/{}/push?tag={}", escape(repository), escape(tag));
    // The engine requires the header even without credentials, so send `{}` in base64.
    let header = match auth::header(&name)? {
        header if header.is_empty() => "e30=".to_owned(),
        header => header,
    };
    let shown = if quiet { ProgressOutput::Nowhere } else { ProgressOutput::Out };
    progress(client.send_with("POST", &path, &header, Body::None)?, shown)?;
    if quiet {
        say!("{}", whole(&if all { name } else { tagged(&name) }));
    }
    Ok(0)
}

pub(crate) fn load(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let input = options.text("input");
    if input.is_empty() && io::stdin().is_terminal() {
        return Err(CliError::Usage("requested load from stdin, but stdin is empty".into()));
    }
    let mut source: Box<dyn Read> =
        if input.is_empty() { Box::new(io::stdin()) } else { Box::new(open(&input)?) };
    let path = format!("/images/load?quiet={}", u8::from(options.is_set("quiet")?));
    progress(client.send("POST", &path, Body::Stream(&mut *source))?, ProgressOutput::Out)?;
    Ok(0)
}

/// Copies a response body to the file given by `--output`, or to stdout.
fn deliver(client: &Client, path: &str, output: &str) -> Result<u8, CliError> {
    let mut answer = client.send("GET", path, Body::None)?;
    if output.is_empty() {
        // This check follows the request, so that a missing image is reported first.
        if io::stdout().is_terminal() {
            let text = "cowardly refusing to save to a terminal. Use the -o flag or redirect";
            return Err(CliError::Usage(text.into()));
        }
        answer.each(&mut |piece| {
            quiet_stdout::write(piece);
            Ok(())
        })?;
        return Ok(0);
    }
    let failed = |error: io::Error| CliError::Usage(format!("could not write {output}: {}", reason(&error)));
    let mut file = File::create(output).map_err(failed)?;
    answer.each(&mut |piece| file.write_all(piece))?;
    file.sync_all().map_err(failed)?;
    Ok(0)
}

pub(crate) fn save(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let names: Vec<String> = options.args().iter().map(|name| format!("names={}", escape(name))).collect();
    deliver(client, &format!("/images/get?{}", names.join("&")), &options.text("output"))
}

pub(crate) fn export(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    deliver(client, &format!("/containers/{}/export", escape(&options.arg(0))), &options.text("output"))
}

/// Encodes the `--change` flags as query parameters.
fn changes(options: &Options<'_>) -> String {
    options.many("change").iter().map(|change| format!("&changes={}", escape(change))).collect()
}

/// Splits an optional image name into its repository and tag.
fn named(name: &str) -> Result<(String, String), CliError> {
    if name.is_empty() {
        return Ok((String::new(), String::new()));
    }
    check_name(name)?;
    Ok(match repository(name) {
        (repository, "latest") if !name.ends_with(":latest") => (repository.to_owned(), String::new()),
        (repository, tag) => (repository.to_owned(), tag.to_owned()),
    })
}

pub(crate) fn import(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let source = options.arg(0);
    let is_url = source.starts_with("http://") || source.starts_with("https://");
    let (repository, tag) = named(&options.arg(1))?;
    let path = format!(
        "/images/create?fromSrc={}&repo={}&tag={}&message={}&platform={}{}",
        if is_url { escape(&source) } else { "-".into() },
        escape(&repository),
        escape(&tag),
        escape(&options.text("message")),
        escape(&options.text("platform")),
        changes(options)
    );
    let answer = match source.as_str() {
        "-" => client.send("POST", &path, Body::Stream(&mut io::stdin())),
        _ if is_url => client.send("POST", &path, Body::None),
        file => client.send("POST", &path, Body::Stream(&mut open(file)?)),
    };
    progress(answer?, ProgressOutput::Out)?;
    Ok(0)
}

pub(crate) fn commit(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let (repository, tag) = named(&options.arg(1))?;
    let path = format!(
        "/commit?container={}&repo={}&tag={}&author={}&comment={}&pause={}{}",
        escape(&options.arg(0)),
        escape(&repository),
        escape(&tag),
        escape(&options.text("author")),
        escape(&options.text("message")),
        u8::from(options.is_set("pause")?),
        changes(options)
    );
    let made = client.json("POST", &path, Body::Json(&json!({})))?;
    say!("{}", made["Id"].as_str().unwrap_or_default());
    Ok(0)
}

pub(crate) fn tag(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let target = options.arg(1);
    check_name(&options.arg(0))?;
    check_name(&target)?;
    if target.contains('@') {
        return Err(CliError::Usage("refusing to create a tag with a digest reference".into()));
    }
    let (repository, tag) = repository(&target);
    let path =
        format!("/images/{}/tag?repo={}&tag={}", escape(&options.arg(0)), escape(repository), escape(tag));
    client.send("POST", &path, Body::None)?;
    Ok(0)
}

pub(crate) fn rmi(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let force = options.is_set("force")?;
    let keep = options.is_set("no-prune")?;
    Ok(each(options, |name| {
        let path = format!("/images/{}?force={force}&noprune={keep}", escape(name));
        let removed = client.json("DELETE", &path, Body::None)?;
        for one in removed.as_array().into_iter().flatten() {
            for key in ["Untagged", "Deleted"] {
                if let Some(what) = one[key].as_str() {
                    say!("{key}: {what}");
                }
            }
        }
        Ok(())
    }))
}

pub(crate) fn login(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let server = auth::server(&options.arg(0));
    let user = options.text("username");
    let mut password = options.text("password");
    if options.is_set("password-stdin")? {
        if options.is_given("password") {
            return Err(CliError::Usage(
                "conflicting options: cannot specify both --password and --password-stdin".into(),
            ));
        }
        if user.is_empty() {
            return Err(CliError::Usage("the --password-stdin option requires --username to be set".into()));
        }
        password.clear();
        io::stdin().lock().read_line(&mut password)?;
        password.truncate(password.trim_end_matches(['\r', '\n']).len());
    } else if options.is_given("password") {
        eprintln!("WARNING! Using --password via the CLI is insecure. Use --password-stdin.");
    }
    if user.is_empty() || password.is_empty() {
        let text = "username and password are required: give --username and --password-stdin";
        return Err(CliError::Usage(text.into()));
    }
    let body = json!({ "username": user, "password": password, "serveraddress": server });
    let answer = client.json("POST", "/auth", Body::Json(&body))?;
    let token = answer["IdentityToken"].as_str().unwrap_or_default();
    let kept = auth::keep(&server, &user, &password, token)?;
    eprintln!("\nWARNING! Your credentials are stored unencrypted in '{}'.", kept.display());
    say!("Login Succeeded");
    Ok(0)
}

pub(crate) fn logout(_: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let server = auth::server(&options.arg(0));
    if auth::forget(&server)? {
        say!("Removing login credentials for {server}");
    } else {
        say!("Not logged in to {server}");
    }
    Ok(0)
}
