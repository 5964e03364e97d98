//! `docker build`: sends the context and prints the engine's output.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read};
use std::path::Path;

use clap::Arg;
use engine_image::archive::{Entry, Kind, Writer};
use quiet_stdout::put;
use serde_json::{Value, json};

use crate::config::pairs;
use crate::context::Directory;
use crate::flags::{Options, flag, list, one};
use crate::http::{Body, CliError, Client, escape};
use crate::mounts::ulimit;
use crate::streams;

const BUFFER: usize = 128 * 1024;

pub(crate) fn flags() -> Vec<Arg> {
    vec![
        list("add-host", None, "Add a custom host-to-IP mapping (host:ip)"),
        list("build-arg", None, "Set build-time variables"),
        list("cache-from", None, "Images to consider as cache sources"),
        one("cgroup-parent", None, "Set the parent cgroup for the RUN instructions during build"),
        flag("compress", None, "Has no effect: the engine is on this host").hide(true),
        one("cpu-period", None, "Limit the CPU CFS (Completely Fair Scheduler) period"),
        one("cpu-quota", None, "Limit the CPU CFS (Completely Fair Scheduler) quota"),
        one("cpu-shares", Some('c'), "CPU shares (relative weight)"),
        one("cpuset-cpus", None, "CPUs in which to allow execution (0-3, 0,1)"),
        one("cpuset-mems", None, "MEMs in which to allow execution (0-3, 0,1)"),
        one("file", Some('f'), "Name of the Dockerfile (Default is 'PATH/Dockerfile')"),
        flag("force-rm", None, "Always remove intermediate containers"),
        one("iidfile", None, "Write the image ID to the file"),
        list("label", None, "Set metadata for an image"),
        one("memory", Some('m'), "Memory limit"),
        one("memory-swap", None, "Swap limit equal to memory plus swap: -1 to enable unlimited swap"),
        one("network", None, "Set the networking mode for the RUN instructions during build"),
        flag("no-cache", None, "Do not use cache when building the image"),
        one("platform", None, "Set platform if server is multi-platform capable"),
        flag("pull", None, "Always attempt to pull a newer version of the image"),
        flag("quiet", Some('q'), "Suppress the build output and print image ID on success"),
        flag("rm", None, "Remove intermediate containers after a successful build").default_value("true"),
        list("security-opt", None, "Security options"),
        one("shm-size", None, "Size of /dev/shm"),
        list("tag", Some('t'), "Name and optionally a tag in the 'name:tag' format"),
        one("target", None, "Set the target build stage to build."),
        list("ulimit", None, "Ulimit options"),
    ]
}

/// What is sent as the context.
enum Source {
    Directory(Directory),
    Stdin,
    /// A URL, which the engine fetches itself.
    Url,
}

/// Whether a context argument is a URL or repository. As in Docker, a local directory wins over a repository of the
/// same name.
fn is_remote(context: &str) -> bool {
    let is_repository = engine_build::is_git_context(context) && !Path::new(context).exists();
    is_repository || context.starts_with("http://") || context.starts_with("https://")
}

pub(crate) fn build(client: &Client, options: &Options<'_>) -> Result<u8, CliError> {
    let context = options.arg(0);
    let mut query = query(options)?;
    let source = match context.as_str() {
        "-" => Source::Stdin,
        url if is_remote(url) => {
            let dockerfile = Some(options.text("file")).filter(|name| !name.is_empty());
            query.extend(dockerfile.map(|name| ("dockerfile".into(), name)));
            query.push(("remote".into(), url.to_owned()));
            Source::Url
        }
        path => {
            let directory = directory(Path::new(path), &options.text("file"))?;
            query.push(("dockerfile".into(), directory.dockerfile().to_owned()));
            Source::Directory(directory)
        }
    };
    let pairs: Vec<String> = query.iter().map(|(k, v)| format!("{k}={}", escape(v))).collect();
    let path = format!("/build?{}", pairs.join("&"));
    let quiet = options.is_set("quiet")?;
    let answer = match source {
        Source::Url => client.send("POST", &path, Body::None)?,
        Source::Stdin => {
            client.send("POST", &path, Body::Stream(&mut ProgressReader::new(stdin_context()?, quiet)))?
        }
        Source::Directory(directory) => send_directory(client, &path, &directory, quiet)?,
    };
    let mut built = String::new();
    streams::progress_with(answer, streams::ProgressOutput::Out, &mut |message| {
        // The image ID comes in a field of its own, or with --quiet as the only text.
        let id = message["aux"]["ID"].as_str().or(if quiet { message["stream"].as_str() } else { None });
        if let Some(id) = id.filter(|id| id.starts_with("sha256:")) {
            id.trim().clone_into(&mut built);
        }
    })?;
    let file = options.text("iidfile");
    if !file.is_empty() {
        let written = std::fs::write(&file, built);
        written.map_err(|error| CliError::Usage(format!("open {file}: {}", crate::http::reason(&error))))?;
    }
    Ok(0)
}

/// A reader that prints the size of the context once it has been sent.
struct ProgressReader<R> {
    context: R,
    bytes: u64,
    quiet: bool,
}

impl<R> ProgressReader<R> {
    fn new(context: R, quiet: bool) -> ProgressReader<R> {
        ProgressReader { context, bytes: 0, quiet }
    }
}

impl<R: Read> Read for ProgressReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let n = self.context.read(buffer)?;
        self.bytes += n as u64;
        if n == 0 && !std::mem::replace(&mut self.quiet, true) {
            put!("Sending build context to Docker daemon  {}\r\r\n", engine_api::size::human(self.bytes));
        }
        Ok(n)
    }
}

/// Reads a context from stdin. A tar is passed through, and other input becomes the Dockerfile of a new tar.
fn stdin_context() -> Result<Box<dyn Read>, CliError> {
    const HEAD: u64 = 512;
    let mut head = Vec::new();
    io::stdin().take(HEAD).read_to_end(&mut head)?;
    let is_packed = [&[0x1f, 0x8b][..], b"BZh", &[0xfd, b'7', b'z', b'X', b'Z'], &[0x28, 0xb5, 0x2f, 0xfd]]
        .iter()
        .any(|magic| head.starts_with(magic));
    if is_packed || head.get(257..262) == Some(b"ustar") {
        return Ok(Box::new(io::Cursor::new(head).chain(io::stdin())));
    }
    io::stdin().read_to_end(&mut head)?;
    let mut entry = Entry::new(b"Dockerfile".to_vec(), Kind::File, 0o600);
    entry.size = head.len() as u64;
    let mut tar = Writer::new(Vec::new());
    tar.entry(&entry)?;
    tar.content(&mut head.as_slice())?;
    Ok(Box::new(io::Cursor::new(tar.finish()?)))
}

/// Packs the build context on one thread and sends it from another, so that the whole context is never held in memory.
fn send_directory(
    client: &Client,
    path: &str,
    directory: &Directory,
    quiet: bool,
) -> Result<crate::http::Reply, CliError> {
    let (reader, writer) = io::pipe()?;
    let mut reader = ProgressReader::new(reader, quiet);
    std::thread::scope(|scope| {
        let packer = scope.spawn(move || directory.pack(BufWriter::with_capacity(BUFFER, writer)));
        let sent = client.send("POST", path, Body::Stream(&mut reader as &mut dyn Read));
        drop(reader);
        let packed = packer.join().unwrap_or_else(|_| Err(io::Error::other("packing panicked")));
        // If the engine rejects the request, it stops reading and packing fails too. Report the engine's error in that
        // case.
        match (sent, packed) {
            (Ok(_), Err(error)) => Err(CliError::Usage(format!("error sending the build context: {error}"))),
            (sent, _) => sent,
        }
    })
}

/// Opens a context directory with the Dockerfile that `-f` names. `file` is relative to the working directory and may
/// be outside the context. `-` means stdin.
fn directory(context: &Path, file: &str) -> Result<Directory, CliError> {
    if file.is_empty() {
        return Directory::open(context, "Dockerfile");
    }
    if file == "-" {
        let mut text = Vec::new();
        io::stdin().read_to_end(&mut text)?;
        return Directory::with_dockerfile(context, text);
    }
    let own = std::path::absolute(file)?;
    let missing = |error: io::Error| {
        CliError::Usage(format!(
            "unable to prepare context: unable to evaluate symlinks in Dockerfile path: lstat {}: {}",
            own.display(),
            crate::http::reason(&error)
        ))
    };
    let real = own.canonicalize().map_err(missing)?;
    let inside = context.canonicalize().ok().and_then(|root| Some(real.strip_prefix(root).ok()?.to_owned()));
    match inside {
        Some(inside) => Directory::open(context, &inside.to_string_lossy()),
        None => Directory::with_dockerfile(context, std::fs::read(&real).map_err(missing)?),
    }
}

fn query(options: &Options<'_>) -> Result<Vec<(String, String)>, CliError> {
    let mut query: Vec<(String, String)> = Vec::new();
    let mut put = |key: &str, value: String| query.push((key.to_owned(), value));
    for tag in options.many("tag") {
        streams::check_name(&tag).map_err(|problem| options.wrong("tag", &tag, &problem.to_string()))?;
        put("t", tag);
    }
    for host in options.many("add-host") {
        put("extrahosts", host);
    }
    let switches =
        [("rm", "rm"), ("no-cache", "nocache"), ("pull", "pull"), ("force-rm", "forcerm"), ("quiet", "q")];
    for (flag, key) in switches {
        if options.is_set(flag)? {
            put(key, "1".into());
        }
    }
    for (option, key) in [("memory", "memory"), ("memory-swap", "memswap"), ("shm-size", "shmsize")] {
        match options.size(option)? {
            0 => {}
            size => put(key, size.to_string()),
        }
    }
    for option in ["cpu-period", "cpu-quota", "cpu-shares"] {
        if let Some(number) = options.number(option)? {
            put(&option.replace('-', ""), number.to_string());
        }
    }
    let ulimits = options.many("ulimit");
    if !ulimits.is_empty() {
        let ulimits = ulimits.iter().map(|spec| ulimit(spec, options)).collect::<Result<Vec<_>, _>>()?;
        put("ulimits", json!(ulimits).to_string());
    }
    let security = options.many("security-opt");
    if !security.is_empty() {
        put("securityopt", json!(security).to_string());
    }
    for (option, key) in [
        ("target", "target"),
        ("network", "networkmode"),
        ("platform", "platform"),
        ("cgroup-parent", "cgroupparent"),
        ("cpuset-cpus", "cpusetcpus"),
        ("cpuset-mems", "cpusetmems"),
    ] {
        if options.is_given(option) {
            put(key, options.text(option));
        }
    }
    // Docker's engine removes intermediate containers by default.
    if !options.is_set("rm")? {
        put("rm", "0".into());
    }
    put("buildargs", json!(build_args(&options.many("build-arg"))).to_string());
    put("labels", json!(pairs(&options.many("label"))).to_string());
    let sources = options.many("cache-from");
    if !sources.is_empty() {
        put("cachefrom", json!(sources).to_string());
    }
    Ok(query)
}

/// Parses build arguments. A bare `KEY` takes its value from this process's environment. If the variable is unset, the
/// engine decides the value.
fn build_args(args: &[String]) -> BTreeMap<String, Value> {
    let pair = |arg: &String| match arg.split_once('=') {
        Some((key, value)) => (key.to_owned(), json!(value)),
        None => (arg.clone(), std::env::var(arg).map_or(Value::Null, Value::from)),
    };
    args.iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_a_query() {
        let words = "build -t a:1 -t b --build-arg X=1 --no-cache --target s -m 64m --ulimit nofile=5:6 --cpu-quota 7 .";
        let command = clap::Command::new("build").args(flags()).arg(Arg::new("args").num_args(0..));
        let matches = command.try_get_matches_from(words.split(' ')).unwrap();
        let query = query(&Options::new(&matches, &[])).unwrap();
        let has = |key: &str, value: &str| query.iter().any(|(k, v)| k == key && v == value);
        assert!(has("memory", "67108864") && has("cpuquota", "7"));
        assert!(has("ulimits", r#"[{"Hard":6,"Name":"nofile","Soft":5}]"#), "{query:?}");
        assert!(has("t", "a:1") && has("t", "b") && has("nocache", "1") && has("target", "s"));
        assert!(
            has("buildargs", r#"{"X":"1"}"#) && has("labels", "{}") && !query.iter().any(|(k, _)| k == "q")
        );
    }

    #[test]
    fn the_dockerfile_may_be_anywhere() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("ctx")).unwrap();
        for name in ["ctx/D", "out"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let file = |name: &str| dir.path().join(name).display().to_string();
        let named =
            |name: &str| directory(&dir.path().join("ctx"), &file(name)).map(|f| f.dockerfile().to_owned());
        assert_eq!(named("ctx/D").unwrap(), "D");
        assert!(named("out").unwrap().starts_with(".dockerfile."));
        assert!(named("nosuch").unwrap_err().to_string().ends_with("nosuch: no such file or directory"));
    }
}
