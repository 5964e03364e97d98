//! Tests git repositories as build contexts and `ADD` sources with both builders. git-fetch tests the protocol itself.

use std::process::Stdio;

use crate::current_client::Workstation;
use crate::engine;

/// A script that creates the repository `app.git`. Its file `version` contains 1 at the tag `v1`, and 2 on its branch.
const REPOSITORY: &str = r"
git init -q -b main app; ln -s app/.git app.git; cd app; mkdir sub; git config user.name test; git config user.email test
printf 'FROM scratch\nCOPY . /\n' | tee Dockerfile >sub/Dockerfile; echo 1 >version; echo sub >sub/version
git add .; git commit -qm 1; git tag v1; echo 2 >version; git commit -qam 2";

/// A server process that runs in the engine's network namespace, and is stopped on drop.
pub(crate) struct Server {
    child: std::process::Child,
}

impl Server {
    pub(crate) fn start(user: &Workstation, port: u16, command: &str) -> Server {
        let mut shell = user.shell(&format!("exec {command}"));
        let server = Server { child: shell.stdout(Stdio::null()).spawn().expect("sh runs") };
        user.must(&format!("until_true grep ':{port:04X} 0*:0000 0A' /proc/net/tcp"));
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The server runs under `timeout`, which passes this signal on.
        let pid = nix::unistd::Pid::from_raw(self.child.id() as i32);
        nix::sys::signal::kill(pid, nix::sys::signal::SIGTERM).expect("it is our child");
        self.child.wait().expect("it ends");
    }
}

#[test]
fn repositories_are_fetched_over_https_with_a_token() {
    let Some(user) = Workstation::start(&["git", "python3", "openssl", "curl"]) else { return };
    user.must(REPOSITORY);
    user.write("server.py", include_str!("../../../builds/git-fetch/tests/server.py"));
    user.must(
        "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'; mkdir certs; echo sesame >token
         $new -keyout ca.key -out ca.pem -subj /CN=ca; cp ca.pem certs/test.crt
         $new -keyout key -out cert -subj /CN=git -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE \
         -addext subjectAltName=IP:127.0.0.1",
    );
    let _server = Server::start(&user, 443, "python3 server.py 443 cert key");
    let url = "https://127.0.0.1/private/app.git";
    let token = "--secret id=GIT_AUTH_TOKEN,src=token";
    user.prints(&format!("docker build {token} {url}"), false, &["certificate"]);
    user.engine
        .mounted(&format!("mount --bind {} ${{SSL_CERT_DIR:-/etc/ssl/certs}}", user.path("certs").display()));
    user.must(&format!(
        "docker build {token} --build-arg BUILDKIT_CONTEXT_KEEP_GIT_DIR=1 -o out '{url}?tag=v1'"
    ));
    assert_eq!(user.must("cd out; cat version; git status -s; git describe --tags"), "1\nv1");

    user.write(
        "c/Dockerfile",
        &format!("FROM scratch\nADD --exclude=sub {url} /a\nCOPY --from=named version /\n"),
    );
    let build = format!("docker build {token} --build-context named={url}#:sub -o added c");
    assert_eq!(
        user.must(&format!("{build}; test ! -e added/a/sub; cat added/a/version added/version")),
        "2\nsub"
    );
    user.prints(&build, true, &["CACHED"]);
    user.must("cd app; echo 3 >version; git commit -qam 3");
    assert_eq!(user.must(&format!("{build}; cat added/a/version")), "3");

    // Use the classic builder through the API, as client libraries do.
    let url = url.replace("//", "//x-access-token:sesame@");
    user.write("app/sub/Dockerfile", &format!("FROM busybox\nCOPY version /\nADD {url}#v1 /a\n"));
    user.must("git -C app commit -qam 4");
    let post =
        format!("curl -s --unix-socket ../sock -X POST 'http://engine/build?t=classic&remote={url}%23:sub'");
    user.prints(&post, true, &["Successfully built"]);
    assert_eq!(user.must("docker run --rm --network none classic cat /version /a/version"), "sub\n1");
    assert!(!user.must("docker history --no-trunc classic").contains("sesame"));
}

#[test]
fn repositories_are_fetched_over_ssh_with_the_clients_agent() {
    let Some(user) = Workstation::start(&["git", "sshd", "ssh-keygen"]) else { return };
    user.must(REPOSITORY);
    user.must("new() { ssh-keygen -q -N '' -t $*; }; new ed25519 -f host; new ed25519 -f other; new rsa -b 2048 -f key");
    user.write("shadow", "root:*:::::::\n");
    user.write("passwd", "root:x:0:0::/:/bin/sh\nsshd:*:99:99::/:/bin/false\n");
    user.write(
        "sshd.sh",
        "mount -t tmpfs run /run; mkdir /run/sshd; mount --bind passwd /etc/passwd; mount --bind shadow /etc/shadow
         export LD_LIBRARY_PATH=${1%/sbin/sshd}/lib/$(uname -m)-linux-gnu
         exec $1 -D -f /dev/null -h $PWD/host -o ListenAddress=127.0.0.1 -o StrictModes=no -o AuthorizedKeysFile=$PWD/key.pub",
    );
    let sshd = engine::find("sshd").expect("it was there a moment ago");
    let _server = Server::start(&user, 22, &format!("unshare -m sh -e sshd.sh {}", sshd.display()));
    user.write("etc/ssh_known_hosts", "");
    user.engine.mounted(&format!("mount --bind {} /etc/ssh", user.path("etc").display()));

    let build =
        |keys: &str, end: &str| format!("docker build -o out --ssh default={keys} root@127.0.0.1:$PWD/{end}");
    user.must(&build("other,key", "app.git#v1"));
    assert_eq!(user.must("cat out/version"), "1");
    user.prints(&build("other", "app.git"), false, &["accepts no key of the ssh agent"]);
    user.must("echo 127.0.0.1 $(cut -d' ' -f1,2 host.pub) >etc/ssh_known_hosts");
    user.prints(&build("key", "nosuch.git"), false, &["does not appear to be a git repository"]);
    user.must("echo 127.0.0.1 $(cat other.pub) >etc/ssh_known_hosts");
    user.prints(&build("key", "app.git"), false, &["the host key of 127.0.0.1 differs"]);
}
