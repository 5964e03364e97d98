//! Subcommands that manage the life cycle of containers: kill, pause, rename, restart, rm, stop, unpause, update, wait.

use quiet_stdout::say;

use crate::config;
use crate::display;
use crate::flags::Options;
use crate::http::{Body, CliError, Client, escape};

/// Calls `act` for each argument, continuing after failures. Returns the exit code.
pub(crate) fn each(options: &Options<'_>, mut act: impl FnMut(&str) -> Result<(), CliError>) -> u8 {
    let mut code = 0;
    for name in options.args() {
        if let Err(failure) = act(&name) {
            eprintln!("{failure}");
            code = 1;
        }
    }
    code
}

/// Sends a request for each named object, and prints the name.
fn on_each(client: &Client, options: &Options<'_>, method: &str, path: impl Fn(&str) -> String) -> u8 {
    each(options, |name| {
        client.send(method, &path(&escape(name)), Body::None)?;
        say!("{name}");
        Ok(())
    })
}

/// Builds the query `?t=…&signal=…` from the flags.
fn time_limit(options: &Options<'_>) -> Result<String, CliError> {
    let mut query = Vec::new();
    if let Some(seconds) = options.number("timeout")? {
        query.push(format!("t={seconds}"));
    }
    if options.is_given("signal") {
        query.push(format!("signal={}", escape(&options.text("signal"))));
    }
    Ok(if query.is_empty() { String::new() } else { format!("?{}", query.join("&")) })
}

pub(crate) fn stop(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let query = time_limit(options)?;
    Ok(on_each(client, options, "POST", |name| format!("/containers/{name}/stop{query}")))
}

pub(crate) fn restart(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let query = time_limit(options)?;
    Ok(on_each(client, options, "POST", |name| format!("/containers/{name}/restart{query}")))
}

pub(crate) fn kill(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let signal = escape(&options.text("signal"));
    let query = if signal.is_empty() { signal } else { format!("?signal={signal}") };
    Ok(on_each(client, options, "POST", |name| format!("/containers/{name}/kill{query}")))
}

pub(crate) fn pause(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    Ok(on_each(client, options, "POST", |name| format!("/containers/{name}/pause")))
}

pub(crate) fn unpause(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    Ok(on_each(client, options, "POST", |name| format!("/containers/{name}/unpause")))
}

pub(crate) fn rm(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let force = options.is_set("force")?;
    let volumes = options.is_set("volumes")?;
    let link = options.is_set("link")?;
    Ok(each(options, |name| {
        let path =
            format!("/containers/{}?force={force}&v={volumes}&link={link}", escape(name.trim_matches('/')));
        match client.send("DELETE", &path, Body::None) {
            // With `--force`, a missing container is reported but does not fail the command.
            Err(CliError::Daemon { status: 404, text }) if force => {
                eprintln!("Error response from daemon: {text}");
                Ok(())
            }
            done => done.map(|_| say!("{name}")),
        }
    }))
}

pub(crate) fn rename(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let old = options.arg(0);
    let new = options.arg(1);
    let path = format!("/containers/{}/rename?name={}", escape(&old), escape(&new));
    if let Err(failure) = client.send("POST", &path, Body::None) {
        eprintln!("{failure}");
        return Err(CliError::Usage(format!("Error: failed to rename container named {old}")));
    }
    Ok(0)
}

pub(crate) fn update(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let Some(body) = config::update(options)? else {
        return Err(CliError::Usage("you must provide one or more flags when using this command".into()));
    };
    let mut warnings = Vec::new();
    let code = each(options, |name| {
        let done = client.json("POST", &format!("/containers/{}/update", escape(name)), Body::Json(&body))?;
        warnings.extend(done["Warnings"].as_array().into_iter().flatten().map(display::text));
        say!("{name}");
        Ok(())
    });
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    Ok(code)
}

pub(crate) fn wait(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    Ok(each(options, |name| {
        let done = client.json("POST", &format!("/containers/{}/wait", escape(name)), Body::None)?;
        say!("{}", done["StatusCode"]);
        Ok(())
    }))
}
