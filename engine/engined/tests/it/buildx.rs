//! Tests the BuildKit protocol with buildx, compose and the Docker 20.10 client.

use std::os::unix::fs::symlink;
use std::process::Command;

use crate::current_client::Workstation;
use crate::engine;
use crate::registries::Registry;

#[test]
fn docker_build_gives_an_image_and_transfers_only_changes() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("Dockerfile", "FROM busybox\nCOPY . /c\nRUN echo made $(ls /c)\n");
    user.write(".dockerignore", "*.env\nDockerfile\n.dockerignore\ngröße\n");
    user.must("head -c 3000000 /dev/urandom >large; echo one >small; ln small hard; ln -s small link; touch a.env größe");
    let lines = [
        "using docker driver",
        "[2/3] COPY . /c",
        "made hard large link small\n",
        "naming to docker.io/library/app",
    ];
    user.prints("docker build -t app .", true, &[&lines[..], &["transferring context: 3.00MB"]].concat());
    let id = user.must("docker inspect -f '{{.Id}}' app");
    assert_eq!(user.must("docker build -q ."), id, "a cached build has the same ID");

    let log = user.must("echo second >small; docker build -t app . 2>&1");
    assert!(log.contains("transferring context") && !log.contains("MB"), "{log}");
    assert_eq!(user.must("docker run --rm app cat /c/hard /c/link"), "second\nsecond");

    user.prints("docker buildx ls", true, &["running", "linux/amd64"]);
    user.prints(
        "docker buildx du --verbose --filter type=source.local",
        true,
        &["local source for context", "3MB"],
    );
    user.prints("docker system df -v", true, &["source.local", "regular"]);
    user.prints("docker builder prune -f --filter until=1h", true, &["Total:\t0B"]);
    user.prints("docker system prune -f", true, &["Deleted build cache objects"]);
    assert_eq!(
        user.must("docker builder prune -af >&2; docker system df --format '{{.TotalCount}}' | tail -1"),
        "0"
    );
    assert_eq!(user.must("docker run --rm app cat /c/small"), "second", "images outlive the cache");
}

#[test]
fn steps_run_where_mount_points_are_dangling_links() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.must(
        "mkdir -p links/etc; ln -s ../run/resolve/stub links/etc/resolv.conf; ln -s /srv/cache links/cache",
    );
    user.write(
        "Dockerfile",
        "FROM busybox\nCOPY links /\nRUN --mount=type=cache,target=/cache touch /srv/cache/a && cat /etc/resolv.conf\n",
    );
    user.must(
        "docker build -o out . && test -L out/etc/resolv.conf && test ! -e out/run && test ! -e out/srv",
    );
}

#[test]
fn errors_show_the_line_and_refusals_name_the_feature() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("Dockerfile", "FROM busybox\nRUN echo größe; \\\n  exit 7\n");
    let excerpt = [
        "Dockerfile:2",
        "2 | >>> RUN echo größe; \\",
        "3 | >>>   exit 7",
        "did not complete successfully: exit code: 7",
    ];
    user.prints("docker build .", false, &excerpt);
    user.write("policy/Dockerfile", "FROM scratch\n");
    user.write("policy/Dockerfile.rego", "package docker\ndecision := {\"allow\": false}\n");
    user.prints("docker build policy", false, &["build policies are not supported"]);
    user.prints("docker build -f nosuch .", false, &["failed to read dockerfile", "no such file"]);
    user.prints("docker build https://127.0.0.1:1/app.git", false, &["failed to fetch", "refused"]);
    user.prints("docker build --check .", false, &["--call=check is not supported", "rmachine use"]);
    user.prints("docker build --allow security.insecure .", false, &["security.insecure"]);
    user.prints(
        "docker build --build-arg BUILDKIT_SYNTAX=example.com/other .",
        false,
        &["example.com/other"],
    );
}

#[test]
fn contexts_and_outputs_of_every_kind() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("extra/note", "named");
    user.write(
        "c/Dockerfile",
        "FROM busybox AS build\nCOPY --from=extra note /out/a/\n\
         RUN cd /out && seq 200000 >a-b && ln a-b hard && ln -s a/note link && touch empty && chmod 750 a-b \
         && grep -c gateway /etc/hosts >hosts\nFROM scratch\nCOPY --from=build /out /\n",
    );
    user.must("docker build --build-context extra=extra --add-host gateway:host-gateway -o out -o type=tar,dest=out.tar c");
    user.must(
        "mkdir unpacked; tar -C unpacked -xf out.tar; diff -r out unpacked; seq 200000 | cmp - out/hard",
    );
    assert_eq!(
        user.must("cd out; echo $(ls) $(cat link hosts) $(stat -c '%a %h' a-b)"),
        "a a-b empty hard hosts link named1 750 2"
    );

    user.write("piped/Dockerfile", "FROM busybox\nCOPY file /\n");
    user.write("piped/file", "from stdin");
    assert_eq!(
        user.must("id=$(tar -C piped -cz . | docker build -q -); docker run --rm $id cat /file"),
        "from stdin"
    );
    user.must(
        "tar -C piped -czf piped.tgz .; busybox httpd -f -p 127.0.0.1:8000 & trap 'kill $!' EXIT
         until_true busybox wget -O- http://127.0.0.1:8000/piped.tgz
         docker build -o fetched http://127.0.0.1:8000/piped.tgz; cmp piped/file fetched/file",
    );
    user.must("printf 'FROM scratch\\nCOPY note /\\n' | docker build -f - -o - extra | tar -xO note | grep -q named");
}

#[test]
fn secrets_agents_and_credentials_come_from_the_client() {
    let Some(user) = Workstation::start(&["docker-registry", "ssh-agent"]) else { return };
    // busybox cannot talk to an agent, so the step borrows this machine's ssh-add.
    user.write(
        "c/Dockerfile",
        "FROM busybox\nRUN --mount=type=secret,id=token --mount=type=secret,id=absent md5sum </run/secrets/token >/sum\n\
         RUN --mount=type=ssh,required --mount=from=host,target=/host,rw LD_LIBRARY_PATH=/host /host/ld /host/ssh-add -L >/keys\n",
    );
    user.must(
        "mkdir host; cp $(which ssh-add) $(ldd $(which ssh-add) | grep -o '/[^ ]*') host; mv host/ld-linux* host/ld
         ssh-keygen -q -t ed25519 -N '' -f key; head -c 24 /dev/urandom | base64 >token
         ssh-agent sh -ec 'ssh-add -q key; docker build -t app --build-context host=host --secret id=token,src=token --ssh default c'
         [ \"$(docker run --rm app cat /sum /keys)\" = \"$(md5sum <token; cat key.pub)\" ]",
    );
    let search = format!("! grep -rlF -D skip -- \"$(cat token)\" {}", user.engine.data_root().display());
    assert_eq!(user.must(&search), "");

    let _registry = Registry::start_with_password(&user.engine, 5000);
    user.write(
        "base/Dockerfile",
        "FROM busybox\nRUN echo pushed $(cat /proc/sys/kernel/random/uuid) >/file\n",
    );
    user.write("child/Dockerfile", "FROM 127.0.0.1:5000/base\nRUN echo pulled $(cat /file)\n");
    let login = "echo secret | docker login -u user --password-stdin 127.0.0.1:5000";
    user.must(&format!(
        "{login}; docker build --push --cache-to type=inline -t 127.0.0.1:5000/base base; docker rmi 127.0.0.1:5000/base"
    ));
    user.prints("docker logout 127.0.0.1:5000; docker build child", false, &["127.0.0.1:5000/base"]);
    user.prints(&format!("{login}; docker build child"), true, &["pulled pushed"]);

    let pushed = user.must("docker run --rm 127.0.0.1:5000/base cat /file");
    user.must("docker rmi 127.0.0.1:5000/base; docker image prune -f; docker builder prune -af");
    user.must(
        "docker build -t again --cache-from 127.0.0.1:5000/nosuch --cache-from 127.0.0.1:5000/base base",
    );
    assert_eq!(user.must("docker run --rm again cat /file"), pushed, "the pushed layer is reused");
    assert_eq!(user.must("docker images -q 127.0.0.1:5000/base"), "", "`push --all-tags` would publish it");
}

#[test]
fn compose_builds_linked_services_and_follows_changes() {
    let Some(user) = Workstation::start(&[]) else { return };
    user.write("src/old", "1");
    user.write(
        "Dockerfile",
        "FROM busybox AS base\nCOPY src /src\nFROM parent AS child\nRUN cp /src/old /copied\n",
    );
    user.write(
        "compose.yaml",
        "name: p\nservices:
  base: {build: {context: ., target: base}, command: 'true', network_mode: none}
  child:
    build: {context: ., target: child, additional_contexts: {parent: 'service:base'}}
    command: sh -c 'echo started >>/starts; exec sleep 999'
    network_mode: none
    stop_grace_period: 0s
    develop: {watch: [{path: src, action: sync+restart, target: /src}]}\n",
    );
    let up = "docker compose up -d --build >&2; docker compose ps -q child";
    assert_eq!(user.must(up), user.must(up), "a cached build recreates no container");
    assert_eq!(user.must("docker exec p-child-1 cat /copied"), "1");
    user.must(
        "docker compose watch --no-up >log 2>&1 & trap 'kill $!; cat log' EXIT
         until_true grep -q 'Watch enabled' log; rm src/old
         until_true docker exec p-child-1 sh -c '[ ! -e /src/old ] && [ $(wc -l </starts) = 2 ]'",
    );
}

#[test]
fn a_step_ends_with_its_client_or_its_engine() {
    let Some(mut user) = Workstation::start(&["curl"]) else { return };
    let marker = format!("sleep 9{}", user.engine.pid());
    user.write("Dockerfile", &format!("FROM busybox\nRUN {marker}\n"));
    user.must("tar -cf context.tar Dockerfile");
    let post =
        "curl -s --unix-socket ../sock -H 'Content-Type: application/x-tar' --data-binary @context.tar";
    let buildx = "$DOCKER_CONFIG/cli-plugins/docker-buildx build .";
    let clients = [
        (buildx.to_owned(), "TERM"),
        (buildx.to_owned(), "KILL"),
        // This client names a session that does not exist, as dockerode does over TLS.
        (format!("{post} 'http://engine/build?version=2&session=broken'"), "KILL"),
        (format!("{post} http://engine/build?forcerm=1"), "KILL"),
    ];
    let functions = format!("runs() {{ pgrep -xf '(/bin/sh -c )?{marker}'; }}; stopped() {{ ! runs; }}");
    for (client, signal) in clients {
        user.must(&format!("{functions}; {client} & until_true runs; kill -{signal} $!; until_true stopped"));
    }
    let mut build = user.shell("docker build . 2>/dev/null").spawn().expect("sh runs");
    user.must(&format!("{functions}; until_true runs"));
    user.engine.kill();
    assert_eq!(build.wait().expect("it ends").code(), Some(1));
    user.engine.start_again().expect("the engine starts");
    user.must(&format!("{functions}; until_true stopped; echo FROM busybox | docker build -"));
    assert_eq!(user.must("docker ps -aq"), "");
    let root = user.engine.data_root().display().to_string();
    crate::killed::eventually("no mount is left", || {
        !std::fs::read_to_string(user.engine.mount_table()).expect("it runs").contains(&root)
    });
}

#[test]
fn builds_work_over_tls_and_ssh() {
    let Some(own) = crate::own_client::program() else { return must_run::skip("engine-cli is not built") };
    let tls = |dir: &std::path::Path| {
        let script = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ca.key -out ca.pem -subj /CN=ca
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out cert.pem -subj /CN=both \
            -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
        let made = Command::new("sh").args(["-ec", script]).current_dir(dir).output().expect("sh runs");
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let files = [("tlscacert", "ca"), ("tlscert", "cert"), ("tlskey", "key")];
        let files = files.map(|(flag, name)| format!("--{flag}={}/{name}.pem", dir.display()));
        [&files[..], &["--tlsverify".into(), "--host=tcp://127.0.0.1:2376".into()]].concat()
    };
    let Some(user) = Workstation::start_with(&["openssl"], tls) else { return };
    user.write("c/Dockerfile", "FROM scratch\nCOPY large /\n");
    // A fake `ssh` runs the command locally, with the machine's own `docker`.
    let machine = user.path("machine");
    let socket = user.engine.socket();
    user.write(
        "bin/ssh",
        &format!(
            "#!/bin/sh\nwhile [ \"$1\" != machine ]; do shift; done; shift\n\
             export PATH={}:$PATH DOCKER_HOST=unix://{}\nexec sh -c \"$*\"\n",
            machine.display(),
            socket.display()
        ),
    );
    user.must("chmod +x bin/ssh; mkdir machine");
    symlink(own, machine.join("docker")).expect("the directory is new");
    for variables in [
        "DOCKER_HOST=tcp://127.0.0.1:2376 DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=$HOME",
        "DOCKER_HOST=ssh://core@machine PATH=$PWD/bin:$PATH",
    ] {
        user.must(&format!(
            "head -c 9000000 /dev/urandom >c/large; {variables} docker build -o out c; cmp c/large out/large"
        ));
    }
}

#[test]
fn the_client_of_2021_chooses_its_builder() {
    let Some(user) = Workstation::start(&["docker-compose"]) else { return };
    let old = engine::find("docker-compose").expect("it was there a moment ago").with_file_name("docker");
    let old = old.display();
    user.write("c/sub/Dockerfile", "FROM busybox\nCOPY file /\nRUN echo has $(cat /file)\n");
    user.write("c/file", "one");
    user.prints(&format!("{old} build -f c/sub/Dockerfile c"), true, &["Step 2/3", "Successfully built"]);
    let build = format!("DOCKER_BUILDKIT=1 {old} build");
    user.write("c/file", "two");
    user.prints(
        &format!("{build} -t app -f c/sub/Dockerfile c"),
        true,
        &["has two", "naming to docker.io/library/app"],
    );
    let piped = user.must(&format!("tar -C c -c . | {build} -q -f sub/Dockerfile -"));
    assert_eq!(user.must(&format!("docker run --rm {piped} cat /file")), "two");
    user.must(&format!(
        "printf 'FROM scratch\\nCOPY file /\\n' | {build} -f - -o out c; cmp c/file out/file"
    ));
    user.prints(&format!("printf 'FROM busybox\\nRUN false\\n' | {build} -"), false, &["exit code: 1"]);
}

#[test]
fn requests_of_older_libraries_are_answered_as_by_dockerd() {
    let Some(user) = Workstation::of(env!("CARGO_BIN_EXE_engined").as_ref()) else { return };
    let curl = "curl -s --unix-socket ../sock -H 'Content-Type: application/json'";
    user.must("docker tag busybox other; docker run -d --name one --network none busybox sleep 999");
    let listed = |version: &str| {
        user.must(&format!("{curl} http://engine/v{version}/images/json?filter=other:latest"))
    };
    assert!(
        listed("1.40").contains(r#""RepoTags":["other:latest"]"#)
            && listed("1.41").contains("busybox:latest")
    );
    assert_eq!(user.must(&format!("{curl} http://engine/v1.40/images/json?filter=nosuch")), "[]");

    let id = user.must(&format!(
        r#"{curl} -d '{{"Cmd":["sleep","999"]}}' http://engine/containers/one/exec | cut -d'"' -f4"#
    ));
    let start = |body: &str| format!("{curl} -w '%{{http_code}}' -d '{body}' http://engine/exec/{id}/start");
    assert_eq!(user.must(&start(r#"{"Detach":true}"#)), "200");
    user.prints(&start("{}"), true, &["is already running\r\n200"]);
    user.prints(&start(r#"{"Detach":true}"#), true, &["is already running", "\n409"]);
}

#[test]
fn a_build_warns_of_a_mirror_that_it_skips() {
    // Both ports are closed in the engine's own network.
    let flags = ["--registry-mirror=http://127.0.0.1:5001", "--https-proxy=http://127.0.0.1:5002"];
    let Some(user) = Workstation::start_with(&[], |_| flags.map(String::from).into()) else { return };
    user.write("Dockerfile", "FROM base");
    user.prints(
        "docker build .",
        false,
        &["skipped the mirror", "127.0.0.1:5001/auth.json", "proxy http://127.0.0.1:5002"],
    );
}
