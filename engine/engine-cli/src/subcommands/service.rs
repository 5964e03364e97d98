//! `docker service`: the commands that change a service. The commands that show services are in [`super::tasks`].

use clap::Arg;
use quiet_stdout::say;
use serde_json::{Value, json};

use super::Takes::{AtLeast, Exactly, Nothing};
use super::converge::{self, Goal};
use super::{Subcommand, filter, format, format_of_objects, quiet, secret, subcommand, tasks};
use crate::display::text;
use crate::flags::{Options, flag, one};
use crate::http::{Body, CliError, Client, escape};
use crate::lists::filters;
use crate::spec::{self, Scalar, at, items};

const SERVICES: &str = "SERVICE [SERVICE...]";

pub(super) fn subcommands() -> Vec<Subcommand> {
    let waiting = || vec![flag("detach", Some('d'), "Do not wait for the tasks"), quiet("Show no progress")];
    let changing = |is_update| {
        let mut flags = [spec::flags::flags(is_update), waiting()].concat();
        flags.extend([registry_auth(), flag("no-resolve-image", None, "Do not pin the image to its digest")]);
        flags.extend(is_update.then(|| flag("rollback", None, "Return to the previous spec")));
        flags.sort_by(|one, other| one.get_id().cmp(other.get_id()));
        flags
    };
    let log_flags = vec![
        flag("details", None, "Show extra details provided to logs"),
        flag("follow", Some('f'), "Follow log output"),
        flag("no-resolve", None, "Show IDs instead of names"),
        flag("no-task-ids", None, "Leave out the IDs of tasks"),
        super::no_trunc(),
        flag("raw", None, "Do not print which task wrote a line"),
        one("since", None, "Show logs since timestamp or relative (e.g. 42m)"),
        one("tail", Some('n'), "Number of lines to show from the end of the logs"),
        flag("timestamps", Some('t'), "Show timestamps"),
    ];
    let list_flags = vec![filter(), format(), quiet("Only display IDs")];
    vec![
        subcommand(
            "service create",
            "Create a service",
            "IMAGE [COMMAND] [ARG...]",
            AtLeast(1),
            changing(false),
            create,
        ),
        subcommand(
            "service inspect",
            "Display details",
            SERVICES,
            AtLeast(1),
            vec![format_of_objects()],
            inspect,
        ),
        subcommand(
            "service logs",
            "Fetch the logs of a service or task",
            "SERVICE|TASK",
            Exactly(1),
            log_flags,
            tasks::logs,
        ),
        subcommand("service ls", "List services", "", Nothing, list_flags, |c, o| tasks::services(c, o, &[])),
        subcommand("service ps", "List the tasks of services", SERVICES, AtLeast(1), tasks::flags(), ps),
        subcommand("service rm", "Remove services", SERVICES, AtLeast(1), vec![], |c, o| {
            Ok(secret::remove("service", c, o))
        }),
        subcommand(
            "service rollback",
            "Return to the previous spec",
            "SERVICE",
            Exactly(1),
            waiting(),
            rollback,
        ),
        subcommand(
            "service scale",
            "Set the number of tasks",
            "SERVICE=REPLICAS [SERVICE=REPLICAS...]",
            AtLeast(1),
            waiting(),
            scale,
        ),
        subcommand("service update", "Update a service", "SERVICE", Exactly(1), changing(true), update),
    ]
}

pub(super) fn registry_auth() -> Arg {
    flag("with-registry-auth", None, "Give the nodes the registry's password")
}

pub(super) fn get(client: &Client, name: &str) -> Result<Value, CliError> {
    client.recent().get(&format!("/services/{}", escape(name)))
}

/// The ID of a `network`, `secret` or `config`.
pub(super) fn lookup(client: &Client, kind: &str, name: &str) -> Result<String, String> {
    let find = || -> Result<_, CliError> {
        if kind == "network" {
            return Ok(Some(text(&client.get(&format!("/networks/{}?scope=swarm", escape(name)))?["Id"])));
        }
        let filter = escape(&json!({ "name": { name: true } }).to_string());
        let listed = client.list(&format!("/{kind}s?filters={filter}"))?;
        Ok(listed.iter().find(|object| object["Spec"]["Name"] == name).map(|object| text(&object["ID"])))
    };
    find().map_err(|error| error.to_string())?.ok_or_else(|| format!("{kind} not found: {name}"))
}

/// Creates a service, or updates `old` if it is given, and returns the service's ID. With `resolve`, the image is
/// pinned to its digest.
pub(super) fn submit(
    client: &Client,
    options: &Options<'_>,
    mut spec: Value,
    old: Option<&Value>,
    resolve: bool,
) -> Result<String, CliError> {
    let client = client.recent();
    let given = text(at(&mut spec, "C.Image"));
    // An image may be given by its ID.
    let is_id =
        given.starts_with("sha256:") || (given.len() == 64 && given.bytes().all(|b| b.is_ascii_hexdigit()));
    let image = if is_id { given } else { spec::familiar(&given) };
    let auth =
        if options.is_set("with-registry-auth")? { crate::auth::header(&image)? } else { String::new() };
    *at(&mut spec, "C.Image") = image.as_str().into();
    if resolve {
        match client.send_with("GET", &format!("/distribution/{}/json", escape(&image)), &auth, Body::None) {
            Ok(reply) => pin(&mut spec, &image, &serde_json::from_slice(&reply.bytes()?).unwrap_or_default()),
            Err(CliError::Daemon { .. }) => eprintln!(
                "image {image} could not be accessed on a registry to record its digest.\n\
                 Each node will look for it on its own, and they may run different versions."
            ),
            Err(error) => return Err(error),
        }
    }
    spec::prune(&mut spec);
    let mut path = old.map_or("/services/create".into(), update_path);
    // By this parameter, which Docker's client sends too, a manager distinguishes an update from `service scale`.
    if old.is_some() && options.is_given("image") {
        path += "&registryAuthFrom=spec";
    }
    let reply = client.send_with("POST", &path, &auth, Body::Json(&spec))?;
    let reply: Value = serde_json::from_slice(&reply.bytes()?).unwrap_or_default();
    items(&reply["Warnings"]).iter().for_each(|warning| eprintln!("{}", text(warning)));
    Ok(text(&old.unwrap_or(&reply)["ID"]))
}

fn update_path(service: &Value) -> String {
    format!("/services/{}/update?version={}", text(&service["ID"]), service["Version"]["Index"])
}

/// Pins the spec's image, by recording in the spec the digest and platforms that the registry reported.
fn pin(spec: &mut Value, image: &str, found: &Value) {
    if let Some(digest) = found["Descriptor"]["digest"].as_str()
        && !image.contains('@')
    {
        *at(spec, "C.Image") = format!("{image}@{digest}").into();
    }
    let platform = |platform: &Value| {
        // Omit the architecture `arm`. Nodes report ARM with its version, so no node would match.
        let architecture = platform["architecture"].as_str().filter(|name| *name != "arm");
        json!({ "Architecture": architecture, "OS": platform["os"] })
    };
    *at(spec, "T.Placement.Platforms") = items(&found["Platforms"]).iter().map(platform).collect();
}

/// Collects variables from files and from `flag`. A bare name takes its value from this process.
fn environment(options: &Options<'_>, flag: &str) -> Result<Vec<String>, CliError> {
    let from_here = |name: &String| Some(format!("{name}={}", std::env::var(name).ok()?));
    let whole = |entry: &String| if entry.contains('=') { Some(entry.clone()) } else { from_here(entry) };
    let mut all = Vec::new();
    for path in options.many("env-file") {
        all.extend(crate::config::lines(&path)?.iter().filter_map(whole));
    }
    all.extend(options.many(flag).into_iter().map(|entry| whole(&entry).unwrap_or(entry)));
    Ok(all)
}

fn create(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let env = environment(options, "env")?;
    let spec = spec::flags::create(options, &env, &|kind, name| lookup(client, kind, name))?;
    let id = submit(client, options, spec, None, !options.is_set("no-resolve-image")?)?;
    say!("{id}");
    converge::wait(client, options, &[id], Goal::Spec)
}

fn update(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    if options.is_set("rollback")? {
        if spec::flags::flags(true).iter().any(|flag| options.is_given(flag.get_id().as_str())) {
            return Err(CliError::Usage("other flags may not be combined with --rollback".into()));
        }
        return rollback(client, options);
    }
    let old = get(client, &options.arg(0))?;
    let env = environment(options, "env-add")?;
    let mut spec = old["Spec"].clone();
    spec::flags::update(&mut spec, options, &env, &|kind, name| lookup(client, kind, name))?;
    let resolve = options.is_given("image") && !options.is_set("no-resolve-image")?;
    let id = submit(client, options, spec, Some(&old), resolve)?;
    say!("{}", options.arg(0));
    converge::wait(client, options, &[id], Goal::Spec)
}

fn rollback(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let old = get(client, &options.arg(0))?;
    client.recent().send("POST", &(update_path(&old) + "&rollback=previous"), Body::Json(&old["Spec"]))?;
    say!("{}", options.arg(0));
    converge::wait(client, options, &[text(&old["ID"])], Goal::Rollback)
}

fn scale(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let mut scaled = Vec::new();
    let code = crate::life::each(options, |given| {
        let wrong = |why: String| CliError::Usage(format!("{given}: {why}"));
        let (name, count) = given.split_once('=').ok_or_else(|| wrong("expected SERVICE=REPLICAS".into()))?;
        let old = get(client, name)?;
        let mut spec = old["Spec"].clone();
        Scalar::Count
            .parse(count)
            .and_then(|count| spec::flags::set_replicas(&mut spec, count))
            .map_err(wrong)?;
        scaled.push(submit(client, options, spec, Some(&old), false)?);
        say!("{name} scaled to {count}");
        Ok(())
    });
    Ok(code | converge::wait(client, options, &scaled, Goal::Spec)?)
}

fn inspect(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    crate::objects::look(options, |name| {
        client.recent().get(&format!("/services/{}?insertDefaults=true", escape(name)))
    })
}

fn ps(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let id = |name: &String| Ok(("service", text(&get(client, name)?["ID"])));
    let services = options.args().iter().map(id).collect::<Result<Vec<_>, CliError>>()?;
    tasks::show(
        client,
        options,
        client.list(&format!("/tasks?filters={}", filters(options, "filter", &services)?))?,
    )
}
