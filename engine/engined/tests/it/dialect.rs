//! Tests that Dockerfiles produce the same files, owners, modes and image configuration as with BuildKit.
//!
//! `tests/golden/dialect` holds the Dockerfiles, and `dialect.expected` the results of dockerd 26.1. To record the
//! results again, run the test with GOLDEN_RECORD=/path/to/dockerd. GOLDEN_ACCEPT=1 writes engined's results to
//! `dialect-recent.expected`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use engine_image::Digest;
use engine_image::archive::{Kind, NoWatch, Reader};
use serde_json::{Value, json};

use crate::current_client::Workstation;
use crate::wire;

/// A script that creates the build context `c`. Beside that directory, it creates the named context `extra` and the
/// file `secret`.
const CONTEXT: &str = r"
umask 022; mkdir -p c/tree/sub/deep c/tree/private c/tree/empty extra out; printf hunter2 >secret
echo e >extra/e; echo hidden >extra/hidden; echo hidden >extra/.dockerignore
cd c; echo one >one; echo two >two; echo space >'with space'; echo log >ignored.log; echo '*.log' >.dockerignore
echo a >tree/sub/a.txt; echo b >tree/sub/deep/b.txt; echo c >tree/sub/deep/c.md; echo key >tree/private/key.txt
echo run >tree/run.sh; chmod 755 tree/run.sh; chmod 700 tree/private; chmod 600 tree/private/key.txt
ln -s one link; ln -s tree/sub tree-link; ln -s ../../one tree/sub/up; chown 1234:1234 two
tar='tar --format=ustar --sort=name --mtime=@0 --owner=5 --group=6 --numeric-owner'
$tar -cf plain.tar one tree/sub; $tar -c two | gzip -n >packed.tgz; echo 'not a tar' >fake.tar";

/// The name of the case whose Dockerfile has its own ignore file, and the contents of that file.
const OWN_IGNORE: (&str, &str) = ("ignore-file-of-the-dockerfile", "*\n!tree/sub\n**/*.md\n!one\n");

/// The files that a container has in addition to those of its image.
const CONTAINER_FILES: [&str; 11] = [
    ".dockerenv",
    "dev",
    "dev/console",
    "dev/pts",
    "dev/shm",
    "etc/hostname",
    "etc/hosts",
    "etc/mtab",
    "etc/resolv.conf",
    "proc",
    "sys",
];

/// The number of cases built by one `buildx bake`. Cases are batched because starting a client takes longer than most
/// builds.
const BATCH: usize = 10;

struct Case {
    name: String,
    flags: String,
    is_classic_too: bool,
    has_own_text: bool,
    text: String,
}

impl Case {
    /// Whether the case can share a client invocation with other cases.
    fn is_plain(&self) -> bool {
        self.flags.trim().is_empty() && !self.name.starts_with("fails-")
    }
}

/// A description of each file, keyed by its path.
type Files = BTreeMap<String, String>;

#[test]
fn dockerfiles_give_what_buildkit_gives() {
    let recorded = std::env::var_os("GOLDEN_RECORD").map(PathBuf::from);
    assert!(compare("dialect", recorded.as_deref(), recorded.is_some()) >= 40);
}

#[test]
fn recent_flags_do_what_their_reference_says() {
    assert!(compare("dialect-recent", None, std::env::var_os("GOLDEN_ACCEPT").is_some()) >= 5);
}

/// Builds each Dockerfile in the file `corpus`, and compares the results with the recorded ones. If `records` is set,
/// records the results instead. Returns the number of cases, or `usize::MAX` if the test cannot run here.
fn compare(corpus: &str, program: Option<&Path>, records: bool) -> usize {
    let Some(bench) = Bench::start(program) else { return usize::MAX };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(corpus);
    let cases = cases(&std::fs::read_to_string(&path).unwrap());
    for batch in cases.iter().filter(|case| case.is_plain()).collect::<Vec<_>>().chunks(BATCH) {
        bench.bake(batch);
    }
    let result = |case: &Case| match case.is_plain() {
        true => bench.describe(&case.name),
        false => bench.build(case),
    };
    let results: Vec<String> = cases.iter().map(result).collect();
    if records {
        let text: String =
            cases.iter().zip(&results).map(|(case, result)| format!("=== {}\n{result}", case.name)).collect();
        std::fs::write(path.with_extension("expected"), text).unwrap();
        return cases.len();
    }
    let expected = self::cases(&std::fs::read_to_string(path.with_extension("expected")).unwrap());
    let expected: BTreeMap<String, String> =
        expected.into_iter().map(|case| (case.name, case.text)).collect();
    let mut wrong = String::new();
    for (case, result) in cases.iter().zip(&results) {
        let counts =
            |line: &&str| !case.has_own_text || !(line.starts_with("history ") || line.contains(" | >>> "));
        let compared = |text: &str| text.lines().filter(counts).collect::<Vec<_>>().join("\n");
        note_difference(&mut wrong, &case.name, &compared(&expected[&case.name]), &compared(result));
    }
    // Empty the cache mounts again. The cases then run one at a time, because one of them puts its Dockerfile into the
    // context.
    bench.shell("docker builder prune -af");
    for case in cases.iter().filter(|case| case.is_classic_too) {
        let files = |text: &str| {
            let lines = text.lines().filter(|line| line.starts_with('/') || *line == "fails");
            lines
                .filter(|line| !line.starts_with("/etc "))
                .map(|line| format!("{line}\n"))
                .collect::<String>()
        };
        let name = format!("{} (classic)", case.name);
        note_difference(&mut wrong, &name, &files(&expected[&case.name]), &files(&bench.build_classic(case)));
    }
    assert!(wrong.is_empty(), "{wrong}");
    cases.len()
}

fn note_difference(wrong: &mut String, name: &str, expected: &str, found: &str) {
    if expected != found {
        let _ = writeln!(wrong, "=== {name}");
        for (mark, text, other) in [("expected", expected, found), ("   found", found, expected)] {
            for line in text.lines().filter(|line| !other.lines().any(|known| known == *line)) {
                let _ = writeln!(wrong, "{mark}: {line}");
            }
        }
    }
}

fn cases(text: &str) -> Vec<Case> {
    let case = |block: &str| {
        let (head, text) = block.split_once('\n').unwrap();
        let (name, flags) = head.split_once(' ').unwrap_or((head, ""));
        Case {
            name: name.into(),
            flags: flags.replace("+classic", "").replace("+own-text", ""),
            is_classic_too: flags.contains("+classic"),
            has_own_text: flags.contains("+own-text"),
            text: format!("{}\n", text.trim_end_matches('\n')),
        }
    };
    format!("\n{text}").split("\n=== ").skip(1).map(case).collect()
}

/// An engine together with the build context, a web server for the context, and a socket that stands in for an SSH
/// agent.
struct Bench {
    workstation: Workstation,
    server: std::process::Child,
    _agent: std::os::unix::net::UnixListener,
    busybox: Files,
}

impl Bench {
    fn start(program: Option<&Path>) -> Option<Bench> {
        let workstation = Workstation::of(program.unwrap_or(Path::new(env!("CARGO_BIN_EXE_engined"))))?;
        let directory = workstation.path("");
        workstation.must("chmod 1777 ../busybox/tmp; tar -C ../busybox -cf base.tar .; docker import -c 'CMD [\"sh\"]' -c 'ENV PATH=/bin' base.tar busybox");
        workstation.must(CONTEXT);
        let mut server = std::process::Command::new("nsenter");
        server.arg(format!("--net={}", workstation.engine.net().display())).args([
            "busybox",
            "httpd",
            "-f",
            "-p",
            "127.0.0.1:8099",
            "-h",
        ]);
        Some(Bench {
            server: server.arg(directory.join("c")).spawn().unwrap(),
            _agent: std::os::unix::net::UnixListener::bind(directory.join("agent")).unwrap(),
            busybox: read_tar(&directory.join("base.tar")),
            workstation,
        })
    }

    /// Runs a shell command in the directory of the build context, with the current Docker client. Returns whether the
    /// command succeeded, and its output.
    fn shell(&self, line: &str) -> (bool, String) {
        let done = self.workstation.shell(&format!("cd c; exec 2>&1; {line}")).output().unwrap();
        (done.status.success(), String::from_utf8_lossy(&done.stdout).into_owned())
    }

    fn write_dockerfile(&self, case: &Case, path: &str) {
        let path = self.workstation.path("c").join(path);
        std::fs::write(&path, &case.text).unwrap();
        if case.name == OWN_IGNORE.0 {
            std::fs::write(format!("{}.dockerignore", path.display()), OWN_IGNORE.1).unwrap();
        }
    }

    fn bake(&self, cases: &[&Case]) {
        let mut targets = BTreeMap::new();
        for case in cases {
            let name = &case.name;
            let dockerfile = format!("../out/{}", case.name);
            self.write_dockerfile(case, &dockerfile);
            let output = [format!("type=image,name={name}"), format!("type=tar,dest=out/{name}.tar")];
            targets.insert(name, json!({ "context": "c", "dockerfile": dockerfile, "output": output }));
        }
        let all = json!({ "targets": targets.keys().collect::<Vec<_>>() });
        self.workstation
            .write("bake.json", &json!({ "group": { "default": all }, "target": targets }).to_string());
        self.workstation.must("docker buildx bake --progress plain -f bake.json");
    }

    fn build(&self, case: &Case) -> String {
        let Case { name, flags, .. } = case;
        self.write_dockerfile(case, &format!("../out/{name}"));
        let (succeeded, printed) = self.shell(&format!(
            "docker build --progress plain -f ../out/{name} -o type=image,name={name} -o type=tar,dest=../out/{name}.tar {flags} ."
        ));
        if !succeeded && !name.starts_with("fails-") {
            return format!("fails: {}\n", printed.lines().last().unwrap_or_default());
        } else if !succeeded {
            // The lines of the Dockerfile that the client points at.
            let marked = printed.lines().filter(|line| line.contains(" | >>> "));
            return marked.fold("fails\n".to_owned(), |text, line| text + line.trim() + "\n");
        }
        self.describe(name)
    }

    /// Describes the image and the archive that a case has built.
    fn describe(&self, name: &str) -> String {
        let get = |what: &str| -> Value {
            let request = format!("GET /v1.41/images/{name}/{what}");
            serde_json::from_slice(&wire::fetch(&self.workstation.engine, &request, "")).unwrap()
        };
        let mut text = describe_image(&get("json"));
        for entry in get("history").as_array().unwrap().iter().rev().filter(|entry| entry["CreatedBy"] != "")
        {
            // As `docker history` shows it.
            let _ =
                writeln!(text, "history {}", json!(entry["CreatedBy"].as_str().unwrap().replace('\t', " ")));
        }
        let path = self.workstation.path(&format!("out/{name}.tar"));
        let files = read_tar(&path);
        std::fs::remove_file(path).unwrap();
        text + &self.changes(files, |_| true)
    }

    fn build_classic(&self, case: &Case) -> String {
        let Case { name, flags, .. } = case;
        // The client does not send the ignore file of a Dockerfile that is outside the context.
        let (file, afterwards) = if name == OWN_IGNORE.0 {
            ("app.Dockerfile".into(), "rm app.*")
        } else {
            (format!("../out/{name}"), "")
        };
        self.write_dockerfile(case, &file);
        let (succeeded, printed) = self.shell(&format!(
            "DOCKER_BUILDKIT=0 docker build --force-rm -f {file} -t classic {flags} .; {afterwards}"
        ));
        assert_eq!(succeeded, !name.starts_with("fails-"), "{name}: {printed}");
        if !succeeded {
            return "fails\n".into();
        }
        let engine = &self.workstation.engine;
        wire::fetch(
            engine,
            &format!("POST /containers/create?name={name}"),
            r#"{"Image":"classic","Cmd":["none"]}"#,
        );
        let tar = wire::fetch(engine, &format!("GET /containers/{name}/export"), "");
        wire::fetch(engine, &format!("DELETE /containers/{name}"), "");
        self.changes(files_of(&tar), |path| !CONTAINER_FILES.contains(&path))
    }

    /// Describes a case's files, one per line, keeping only the paths that `counts` accepts. If the case is based on
    /// busybox, only the differences from busybox's files are listed.
    fn changes(&self, mut files: Files, counts: impl Fn(&str) -> bool) -> String {
        if files.contains_key("bin/busybox") {
            for (path, original) in &self.busybox {
                match files.remove(path) {
                    Some(same) if same == *original => {}
                    other => drop(files.insert(path.clone(), other.unwrap_or_else(|| "removed".into()))),
                }
            }
        }
        files
            .iter()
            .filter(|(path, _)| counts(path))
            .map(|(path, what)| format!("/{path} {what}\n"))
            .collect()
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        // It may have failed to start.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Describes an image without its empty fields, which engines write in different ways.
fn describe_image(image: &Value) -> String {
    let own = ["Architecture", "Variant", "Os", "Author"].map(|key| (key, &image[key]));
    let config: BTreeMap<&str, &Value> =
        image["Config"].as_object().unwrap().iter().map(|(key, value)| (key.as_str(), value)).collect();
    let is_empty =
        |value: &Value| ["null", "\"\"", "false", "[]", "{}"].contains(&value.to_string().as_str());
    let fields = own.into_iter().chain(config).filter(|(_, value)| !is_empty(value));
    let layers = image["RootFS"]["Layers"].as_array().map_or(0, Vec::len);
    fields.map(|(key, value)| format!("{key} {value}\n")).chain([format!("layers {layers}\n")]).collect()
}

pub(crate) fn read_tar(path: &Path) -> Files {
    files_of(&std::fs::read(path).unwrap())
}

fn files_of(tar: &[u8]) -> Files {
    let mut tar = Reader::new(tar, NoWatch);
    let mut files = Files::new();
    while let Some(entry) = tar.next_entry().unwrap() {
        let link = String::from_utf8_lossy(&entry.link);
        let what = match entry.kind {
            Kind::File => {
                match String::from_utf8(tar.content_bytes(64 << 20).unwrap()) {
                    Ok(text) if text.len() < 400 => format!("{text:?}"),
                    // gzip's output depends on its version.
                    _ if entry.path.ends_with(b".tgz") => "compressed".into(),
                    Ok(text) => Digest::of(text.as_bytes()).short(),
                    Err(binary) => Digest::of(binary.as_bytes()).short(),
                }
            }
            Kind::Folder => "directory".into(),
            Kind::Symlink => format!("-> {link}"),
            Kind::HardLink => format!("= {link}"),
            other => format!("{other:?} {:?}", entry.device),
        };
        let path = engine_image::dirfd::clean(Path::new(&*String::from_utf8_lossy(&entry.path)));
        files.insert(
            path.display().to_string(),
            format!("{:o} {}:{} {what}", entry.mode & 0o7777, entry.uid, entry.gid),
        );
    }
    files.remove("");
    files
}
