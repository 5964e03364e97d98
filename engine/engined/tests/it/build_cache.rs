//! Tests the build cache and failing builds, checking which steps are reused or run again and what is left behind.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use test_kit::equal;

use crate::current_client::Workstation;
use crate::killed::eventually;
use crate::registries::Registry;

/// A command that prints a unique line beginning with `ran` each time that its step runs.
const MARK: &str = "echo ran-$(cat /proc/sys/kernel/random/uuid)";

/// A fixture with an engine and a build context directory.
struct Project {
    workstation: Workstation,
    context: PathBuf,
}

impl Project {
    fn new() -> Option<Project> {
        let workstation = Workstation::start(&["docker-registry", "mkfs.ext4"])?;
        Some(Project { context: workstation.path(""), workstation })
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.context.join(name), text.replace("MARK", MARK)).unwrap();
    }

    /// Runs a shell command in the context, and returns all of its output.
    fn try_run(&self, line: &str) -> Result<String, String> {
        let done = self.workstation.shell(&format!("exec 2>&1; {line}")).output().unwrap();
        let printed = String::from_utf8_lossy(&done.stdout).trim_end().to_owned();
        if done.status.success() { Ok(printed) } else { Err(printed) }
    }

    fn run(&self, line: &str) -> String {
        self.try_run(line)
            .unwrap_or_else(|printed| panic!("{line}: {printed}\n{}", self.workstation.engine.log()))
    }

    /// Builds `app`, and returns its ID and the number of steps that ran.
    fn build(&self, flags: &str) -> (String, usize) {
        let printed = self.run(&format!("docker build --progress plain --iidfile ../id -t app {flags} ."));
        (fs::read_to_string(self.context.join("../id")).unwrap(), runs(&printed))
    }

    /// Starts a build, and returns once a step has created `started` in its cache mount.
    fn start_build(&self, flags: &str) -> Child {
        let child = self
            .workstation
            .shell(&format!("exec docker build {flags} ."))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let marker =
            format!("rm {}/build-cache/mounts/*/data/started", self.workstation.engine.data_root().display());
        eventually("the step runs", || self.try_run(&marker).is_ok());
        child
    }

    /// Lists the mounts, shims and directories that steps have left behind.
    fn leftovers(&self) -> Vec<String> {
        let table = fs::read_to_string(self.workstation.engine.mount_table()).unwrap();
        let exec = self.workstation.engine.dir.path().join("exec");
        let mounts = table
            .lines()
            .filter(|line| line.contains(&format!("{}/build", exec.display())))
            .map(str::to_owned);
        let root = self.workstation.engine.data_root();
        let inside =
            |path: PathBuf| format!("/proc/{}/root{}", self.workstation.engine.pid(), path.display());
        let directories = [
            exec.join("build"),
            exec.join("shim"),
            exec.join("netns"),
            root.join("build"),
            root.join("image/tmp"),
        ];
        let entries = directories
            .into_iter()
            .flat_map(|path| fs::read_dir(inside(path)).into_iter().flatten().flatten());
        mounts.chain(entries.map(|entry| entry.path().display().to_string())).collect()
    }
}

fn runs(printed: &str) -> usize {
    let is_mark = |word: &&str| word.len() == 40 && word.starts_with("ran-");
    printed.split_whitespace().filter(is_mark).collect::<std::collections::BTreeSet<_>>().len()
}

const TWO_STAGES: &str = "FROM busybox AS build\nRUN MARK\nCOPY source /\nRUN MARK; head -c 1 /source >/out\n\
    FROM busybox\nENV A=1\nCOPY --from=build /out /\nRUN MARK\nCMD [\"cat\", \"/out\"]\n";

#[test]
fn a_step_runs_again_only_when_what_it_reads_has_changed() {
    let Some(mut project) = Project::new() else { return };
    project.write("Dockerfile", TWO_STAGES);
    project.write("source", "a1");
    let (first, ran) = project.build("");
    assert_eq!(ran, 3);
    assert_eq!(project.run("docker images -aq | wc -l"), "2", "no intermediate images");
    project.run("touch source unrelated && docker rmi app");
    project.workstation.engine.kill();
    project.workstation.engine.start_again().unwrap();
    assert_eq!(project.build(""), (first.clone(), 0));
    project.write("source", "a2");
    assert_eq!(project.build(""), (first.clone(), 1), "the first stage gives the same file");
    project.write("source", "b2");
    assert_eq!(project.build("").1, 2);
    assert_eq!(project.run("docker run --rm app"), "b");
    assert_eq!(project.build("--no-cache-filter build").1, 2);
    let (fresh, ran) = project.build("--no-cache");
    assert_eq!((project.build(""), ran), ((fresh, 0), 3));
    project.write("Dockerfile", &TWO_STAGES.replacen("RUN MARK", "RUN  MARK; true", 1));
    assert_eq!(project.build("").1, 2, "a step that changes no file still invalidates those after it");

    project.run("docker builder prune -af && docker rmi app && docker image prune -f");
    let layers =
        format!("ls {}/image/layers/*.json | wc -l", project.workstation.engine.data_root().display());
    eventually("only busybox is left", || equal!(project.run(&layers), "1"));
}

#[test]
fn parallel_builds_run_a_shared_stage_once_and_independent_stages_together() {
    let Some(project) = Project::new() else { return };
    // Each of the two stages waits for the other.
    let meet = |own: &str, other: &str| {
        format!(
            "FROM busybox AS {own}\nRUN --mount=type=cache,target=/c touch /c/{own} /{own}; until [ -e /c/{other} ]; do sleep 0.05; done; MARK\n"
        )
    };
    let rest = "FROM left\nCOPY --from=right /right /\nARG N\nRUN MARK\n";
    project.write("Dockerfile", &format!("{}{}{rest}", meet("left", "right"), meet("right", "left")));
    let printed = project
        .run("for n in 1 2 3; do docker build --progress plain --build-arg N=$n -t app$n . & done; wait");
    assert_eq!(runs(&printed), 2 + 3, "{printed}");
}

#[test]
fn a_pushed_image_is_the_cache_of_a_fresh_machine() {
    let Some(project) = Project::new() else { return };
    let _registry = Registry::start(&project.workstation.engine, 5000, None);
    project.write("Dockerfile", TWO_STAGES);
    project.write("source", "a");
    let flags = "--cache-to type=inline --cache-from 127.0.0.1:5000/app --cache-from 127.0.0.1:5000/missing";
    let (pushed, ran) = project.build(flags);
    assert_eq!(ran, 3);
    let forget = "docker rmi app 127.0.0.1:5000/app && docker image prune -f && docker builder prune -af";
    project.run(&format!("docker tag app 127.0.0.1:5000/app && docker push 127.0.0.1:5000/app && {forget}"));
    assert_eq!(project.build(flags), (pushed, 0), "not even the first stage, whose layers were not pushed");
    project.write("source", "b");
    assert_eq!(project.build(flags).1, 3);
    assert_eq!(project.run("docker run --rm app"), "b");
}

/// Tests that cached and uncached builds give the same result after random edits. Set `BUILD_ROUNDS` and `BUILD_SEED`
/// to test another sequence of edits.
#[test]
fn cached_builds_equal_uncached_ones_under_random_edits() {
    const STEPS: [&str; 12] = [
        "COPY d /d",
        "COPY --chmod=700 a* /glob/",
        "COPY --exclude=**/b . /most",
        "COPY --parents d/*/a* /parents/",
        "COPY --from=side /side /from",
        "COPY link /link",
        "ENV V=1",
        "ENV V=2",
        "WORKDIR w",
        "RUN echo $V $A $PWD >>/log",
        "RUN --mount=source=d,target=/m find /m -exec stat -c '%n %a' {} + | sort >>/log",
        "RUN --mount=from=side,target=/m cat /m/side/* >>/log",
    ];
    const EDITS: [&str; 11] = [
        "echo $N >a",
        "echo $N >d/e/a$((N % 2))",
        "echo $N >d/b",
        "rm -f d/e/a0 d/b",
        "chmod 7$((N % 8))5 d/e",
        "chmod 6$((N % 8))4 a",
        "ln -sf a link",
        "ln -sf Dockerfile link",
        "echo d/e/a1 >.dockerignore",
        "rm -f .dockerignore",
        "touch a",
    ];
    let (Some(cached), Some(uncached)) = (Project::new(), Project::new()) else { return };
    let setting =
        |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let mut state = setting("BUILD_SEED", 1);
    let mut random = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    cached.run("mkdir -p d/e && echo 0 >a && ln -s a link");
    let mut steps: Vec<&str> = STEPS.to_vec();
    let mut hits = 0;
    for round in 0..setting("BUILD_ROUNDS", 5) {
        let edit = format!("N={}; {}", random(4), EDITS[random(EDITS.len())]);
        if random(2) == 0 {
            steps[random(STEPS.len())] = STEPS[random(STEPS.len())];
        }
        let text =
            format!("FROM busybox AS side\nCOPY a d/e /side/\nFROM busybox\nARG A\n{}\n", steps.join("\n"));
        cached.write("Dockerfile", &text);
        let build = format!(
            "docker build --progress plain --build-arg A={} -o type=tar,dest=../out.tar",
            random(5) / 4
        );
        hits += cached.run(&format!("{edit}; {build} .")).matches(" CACHED").count();
        // Copy the context to a new path, so that the engine has nothing cached for it.
        uncached
            .run(&format!("cp -a {} ../{round} && {build} --no-cache ../{round}", cached.context.display()));
        let [with, without] =
            [&cached, &uncached].map(|project| crate::dialect::read_tar(&project.context.join("../out.tar")));
        assert_eq!(with, without, "round {round}, after {edit}:\n{text}");
    }
    assert!(hits >= 5, "only {hits} steps came from the cache");
}

#[test]
fn a_build_that_is_cancelled_or_loses_its_engine_leaves_no_step_and_no_secret() {
    let Some(mut project) = Project::new() else { return };
    let mounts = "--mount=type=secret,id=s --mount=type=secret,id=v,env=V --mount=target=/b,rw --mount=type=cache,target=/c,sharing=locked";
    let step = "echo $V | grep -qf /run/secrets/s && touch /c/started && sleep $TIME";
    project.write("Dockerfile", &format!("FROM busybox\nARG TIME=987654 V=hidden\nRUN {mounts} {step}\n"));
    project.write("../secret", "hunter2-hunter2");
    project.write("../variable", "hunter2-hunter2-variable");
    let flags = "--secret id=s,src=../secret --secret id=v,src=../variable";
    // In the engine's mount namespace, which has the exec root.
    let holders = |project: &Project, text: &str| {
        let engine = &project.workstation.engine;
        let directory = format!("/proc/{}/root{}", engine.pid(), engine.dir.path().display());
        project.run(&format!("grep -rlsD skip {text} {directory}/root {directory}/exec {directory}/log | sed 's,^{directory}/,,'"))
    };
    let is_clean = |project: &Project| {
        project.leftovers().is_empty()
            && project.try_run("grep -qa 'sleep.98765[4]' /proc/[0-9]*/cmdline").is_err()
    };

    let mut client = project.start_build(flags);
    assert!(!is_clean(&project));
    assert_eq!(holders(&project, "hunter2-variable"), "");
    let file = holders(&project, "hunter2");
    assert!(file.starts_with("exec/build/") && file.lines().count() == 1, "only on the step's tmpfs: {file}");
    let pid = nix::unistd::Pid::from_raw(client.id().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGINT).unwrap();
    assert!(!client.wait().unwrap().success());
    eventually("the cancelled step is gone", || is_clean(&project));

    let mut client = project.start_build(flags);
    project.workstation.engine.kill();
    assert!(!client.wait().unwrap().success());
    project.workstation.engine.start_again().unwrap();
    eventually("the step of the killed engine is gone", || is_clean(&project));

    project.build(&format!("{flags} --build-arg TIME=0"));
    assert_eq!(holders(&project, "hunter2"), "");
    project.write("../variable", "binary\0");
    let printed = project.try_run(&format!("docker build {flags} .")).unwrap_err();
    assert!(printed.contains("secret v has a NUL byte"), "{printed}");
}

#[test]
fn the_cache_makes_room_and_a_full_disk_damages_nothing() {
    let Some(mut project) = Project::new() else { return };
    let cd = format!("cd {}", project.workstation.engine.dir.path().display());
    project.workstation.engine.must(&format!("{cd} && docker save -o image.tar busybox"));
    project.workstation.engine.kill();
    project
        .workstation
        .engine
        .mounted(&format!("{cd} && truncate -s 200M disk && mkfs.ext4 -q disk && mount -o loop disk root"));
    project.workstation.engine.start_again().unwrap();
    project.run("docker load -i ../image.tar");

    project.write("Dockerfile", "FROM busybox\nRUN cat /dev/zero >/fill\n");
    let printed = project.try_run("docker build --progress plain .").unwrap_err();
    assert!(printed.contains("No space left on device"), "{printed}");
    eventually("the step's files are gone", || project.leftovers().is_empty());

    // The cache limit is a fifth of the disk, which is enough for one of these builds.
    project.write("Dockerfile", "FROM busybox\nARG N\nRUN --mount=type=cache,id=$N,target=/c MARK; yes $N | head -c 12m | tee /c/f >/f\n");
    let build = |number: usize| {
        runs(
            &project
                .run(&format!("docker build --progress plain --build-arg N={number} -o type=cacheonly .")),
        )
    };
    assert_eq!([1, 2, 3].map(build), [1, 1, 1]);
    let records = "docker buildx du --verbose | grep -c -e regular -e cachemount";
    eventually("the cache is within its limit", || project.run(records).parse::<usize>().unwrap() <= 3);
    assert_eq!([3, 1].map(build), [0, 1]);
    assert_eq!(project.run("docker run --rm busybox echo whole"), "whole");

    project.write("../daemon.json", r#"{"builder": {"gc": {"enabled": true, "defaultKeepStorage": "1MB"}}}"#);
    project.workstation.engine.kill();
    project.workstation.engine.start_again().unwrap();
    project.run("echo FROM busybox | docker build -");
    let records = "docker system df --format '{{.TotalCount}}' | tail -1";
    eventually("the cache is within the configured limit", || equal!(project.run(records), "0"));
}
