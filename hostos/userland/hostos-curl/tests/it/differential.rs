//! Runs a table of command lines with both our program and the reference program, and compares the results.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::server::Server;

/// The curl cases: arguments, exit code and standard output. `$P` is the server's port, `$T` its TLS port, `$C` a
/// closed port, `$Q` a silent port and `$X` a proxy's port. `$D` is the server's directory, and `$O` the case's
/// directory. A leading `NAME_proxy=VALUE` sets a variable, and a leading `<TEXT` fills the file `out`.
const CALLS: &[(&str, u8, &str)] = &[
    ("-s http://127.0.0.1:$P/hello", 0, "hello\n"),
    ("-s 127.0.0.1:$P/hello", 0, "hello\n"),
    ("-sS http://127.0.0.1:$P/a http://127.0.0.1:$P/b?c=d", 0, "/a\n/b?c=d\n"),
    ("-fsS http://127.0.0.1:$P/missing", 22, ""),
    ("-s http://127.0.0.1:$P/missing", 0, "gone\n"),
    ("-s --fail-with-body http://127.0.0.1:$P/missing", 22, "gone\n"),
    ("-s -o /dev/null -w %{http_code} http://127.0.0.1:$P/missing", 0, "404"),
    (
        "-s -w %{http_code}:%{size_download}:%{content_type}:%{num_redirects}\\n http://127.0.0.1:$P/hello",
        0,
        "hello\n200:6:text/plain:0\n",
    ),
    ("-s -o /dev/null -w %{http_code} http://127.0.0.1:$C/", 7, "000"),
    ("-sS http://127.0.0.1:$C/", 7, ""),
    ("-sS http://no-such-host.invalid/", 6, ""),
    ("-s http://127.0.0.1:$P/moved", 0, ""),
    ("-s -w %{redirect_url} http://127.0.0.1:$P/moved", 0, "http://127.0.0.1:$P/hello?$P"),
    (
        "-sL -w %{num_redirects}:%{url_effective} http://127.0.0.1:$P/moved",
        0,
        "hello\n1:http://127.0.0.1:$P/hello?$P",
    ),
    ("-sL --max-redirs 3 http://127.0.0.1:$P/circle", 47, ""),
    ("-sL -d a=b http://127.0.0.1:$P/kept", 0, "a=b"),
    ("-s -d a=b -d c http://127.0.0.1:$P/echo", 0, "a=b&c"),
    ("-s --data-urlencode x=ä&b http://127.0.0.1:$P/echo", 0, "x=%C3%A4%26b"),
    ("-s -G -d a=b http://127.0.0.1:$P/x", 0, "/x?a=b\n"),
    ("-s -X DELETE http://127.0.0.1:$P/x", 0, "/x\n"),
    ("-s --data-binary @$D/ca.pem -o $O/out http://127.0.0.1:$P/echo", 0, ""),
    ("-s -T $D/ca.pem -o $O/out http://127.0.0.1:$P/echo", 0, ""),
    ("-s -T $D/ca.pem http://127.0.0.1:$P/put/", 0, "/put/ca.pem\n"),
    ("-sO --output-dir $O http://127.0.0.1:$P/dir/name.txt?q", 0, ""),
    ("-sO http://127.0.0.1:$P/", 23, ""),
    ("-s -o $O/deep/out http://127.0.0.1:$P/hello", 23, ""),
    ("-s --create-dirs -o $O/deep/out http://127.0.0.1:$P/hello", 0, ""),
    (
        "-sI http://127.0.0.1:$P/hello",
        0,
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 6\r\n\r\n",
    ),
    ("-si http://127.0.0.1:$P/missing", 0, "HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\ngone\n"),
    ("-s http://127.0.0.1:$P/chunked", 0, "abcdefg"),
    ("-s http://127.0.0.1:$P/short", 18, "only this"),
    ("-sS http://127.0.0.1:$P/mute", 52, ""),
    ("-s -m 0.5 http://127.0.0.1:$P/slow", 28, ""),
    ("-s --max-time 0.5 http://127.0.0.1:$Q/", 28, ""),
    ("-sS --unix-socket $D/socket http://localhost/hello", 0, "hello\n"),
    ("-sS --unix-socket $D/none http://localhost/hello", 7, ""),
    ("-sS --cacert $D/ca.pem https://localhost:$T/hello", 0, "hello\n"),
    ("-sS https://localhost:$T/hello", 60, ""),
    ("-sSk https://localhost:$T/hello", 0, "hello\n"),
    ("-sS --cacert $D/ca.pem https://127.0.0.1:$T/hello", 60, ""),
    ("-sS --cacert $D/none https://localhost:$T/hello", 77, ""),
    ("-sS --cert $D/none https://localhost:$T/hello", 58, ""),
    ("-sS https://localhost:$P/hello", 35, ""),
    ("-sS --resolve a.test:$P:127.0.0.1 http://a.test:$P/hello", 0, "hello\n"),
    ("-sf --retry 1 http://127.0.0.1:$P/flaky", 0, "at last\n"),
    ("-sf --retry 1 --retry-delay 1 http://127.0.0.1:$P/missing", 22, ""),
    ("-s --retry 1 --retry-connrefused http://127.0.0.1:$C/", 7, ""),
    ("-sS gopherx://127.0.0.1/", 1, ""),
    ("-sS http://127.0.0.1:99999/", 3, ""),
    ("-s --no-such-flag http://127.0.0.1:$P/", 2, ""),
    ("-s -H X-Own:1 -H Accept: -A me -u a:b -e http://from/ -b k=v http://127.0.0.1:$P/x", 0, "/x\n"),
    ("-s --json {} http://127.0.0.1:$P/echo", 0, "{}"),
    ("-s --proto =https --tlsv1.2 --cacert $D/ca.pem https://localhost:$T/hello", 0, "hello\n"),
    ("-s --proto =https http://127.0.0.1:$P/hello", 1, ""),
    ("-s --proto -all,https,+http http://127.0.0.1:$P/hello", 0, "hello\n"),
    ("-sL --proto-redir -http http://127.0.0.1:$P/moved", 1, ""),
    ("-s -F a=1 --form-string b=@x;y -F c=@$D/ca.pem -F d=<$D/ca.pem http://127.0.0.1:$P/x", 0, "/x\n"),
    ("-s -F a=@$D/ca.pem;filename=b.txt -F c=\"x;y\";type=text/x-y http://127.0.0.1:$P/x", 0, "/x\n"),
    ("-s -F a=1 -H Content-Type:multipart/form-data http://127.0.0.1:$P/x", 0, "/x\n"),
    ("-s -F a=@$D/none http://127.0.0.1:$P/x", 26, ""),
    ("-s -F a=1 -d b http://127.0.0.1:$P/x", 2, ""),
    ("http_proxy=u:p%40@127.0.0.1:$P -s http://a.test/x?y", 0, "http://a.test/x?y\n"),
    ("HTTP_PROXY=127.0.0.1:$C -s 127.0.0.1:$P/x", 0, "/x\n"),
    ("ALL_PROXY=127.0.0.1:$C -s 127.0.0.1:$P/x", 7, ""),
    ("http_proxy=127.0.0.1:$C NO_PROXY=a.test,127.0.0.0/8 -s 127.0.0.1:$P/x", 0, "/x\n"),
    ("-s -x 127.0.0.1:$C --noproxy .test --resolve a.test:$P:127.0.0.1 a.test:$P/x", 0, "/x\n"),
    ("-s -x 127.0.0.1:$P --noproxy a.test ba.test/x", 0, "http://ba.test/x\n"),
    ("http_proxy=127.0.0.1:$C -s --unix-socket $D/socket http://localhost/x", 0, "/x\n"),
    ("HTTPS_PROXY=http://u:p@127.0.0.1:$X -s --cacert $D/ca.pem https://localhost:$T/x", 0, "/x\n"),
    ("-sk -x 127.0.0.1:$X https://localhost:$T/x", 56, ""),
    ("-s -x https://localhost:$T -k a.test/x", 60, ""),
    ("-s -x socks5h://127.0.0.1:$X -U u:p a.test:$P/x", 0, "/x\n"),
    ("-s --socks5-hostname 127.0.0.1:$X -U u:no a.test:$P/x", 97, ""),
    ("<abc -sf -C - -o out 127.0.0.1:$P/ranges", 0, ""),
    ("<abcdef -s -C - -o out 127.0.0.1:$P/ranges", 0, ""),
    ("<abc -s -C - -o out 127.0.0.1:$P/hello", 33, ""),
    ("-s -C - -o out 127.0.0.1:$P/hello", 0, ""),
    ("-s -r 3- 127.0.0.1:$P/ranges", 0, "def"),
    ("<old -s -H If-None-Match:1 -o out 127.0.0.1:$P/same", 0, ""),
    ("<old -s -z $D/ca.pem -o out -w %{http_code} 127.0.0.1:$P/dated", 0, "304"),
    ("-s -z Tue,~31~Dec~2019~00:00:00~GMT 127.0.0.1:$P/dated", 0, "new"),
    ("-s -z out -o out 127.0.0.1:$P/dated", 0, ""),
    ("<old -s --remove-on-error -o out 127.0.0.1:$P/short", 18, ""),
    ("<old -sf --remove-on-error -o out 127.0.0.1:$P/missing", 22, ""),
    ("-sO 127.0.0.1:$P/a -o out --url 127.0.0.1:$P/b -Of 127.0.0.1:$P/c 127.0.0.1:$P/d", 0, "/d\n"),
    ("-s --remote-name-all 127.0.0.1:$P/a 127.0.0.1:$P/b", 0, ""),
    ("-sfI 127.0.0.1:$P/missing", 22, "HTTP/1.1 404 Not Found\r\nContent-Length: 5\r\n\r\n"),
    ("-sL -A  -H Host:a.test 127.0.0.1:$P/away", 0, "/x\n"),
    ("-s -b a=1 -b b=2 -H Accept:a -H Accept:b -e r -H Referer:s 127.0.0.1:$P/x", 0, "/x\n"),
    ("-sL -b  -e r;auto 127.0.0.1:$P/login", 0, "/x\n"),
    ("-sL -XPUT -d a -w %{size_header} 127.0.0.1:$P/kept", 0, "a135"),
    ("-sL -XPUT -d a 127.0.0.1:$P/moved", 0, "hello\n"),
    ("-s -T $D/ca.pem 127.0.0.1:$P/a 127.0.0.1:$P/b", 0, "/a\n/b\n"),
    ("-s -e r -w %header{Location}:%{num_headers}:%{urlnum}:%{referer} 127.0.0.1:$P/kept", 0, "/echo:2:0:r"),
    ("<%{url}\n.%{onerror}no -s -w @out 127.0.0.1:$P/kept", 0, "127.0.0.1:$P/kept."),
    ("-sgG --data-urlencode y=a~b 127.0.0.1:$P/a{b}\\c?'x'", 0, "/a{b}\\c?'x'&y=a+b\n"),
    ("-s 127.0.0.1:$P/a~b", 3, ""),
    ("<old -s -D out 127.0.0.1:$P/x", 0, "/x\n"),
];

/// The wget cases: arguments, exit code, standard output and the files left behind, as recorded from GNU Wget 1.21.
const WGET_CALLS: &[(&str, u8, &str, &str)] = &[
    ("-qO- http://127.0.0.1:$P/moved", 0, "hello\n", ""),
    ("-nv 127.0.0.1:$P/a%20b?c 127.0.0.1:$P/ 127.0.0.1:$P/x 127.0.0.1:$P/x", 0, "", "a b?c index.html x x.1"),
    ("-q -nc -P $O/deep 127.0.0.1:$P/x 127.0.0.1:$P/x", 0, "", "deep/x"),
    ("-q -O out --header X-A:1 --post-data a=b 127.0.0.1:$P/echo", 0, "", "out"),
    ("-qO- --method PUT --body-data a=b 127.0.0.1:$P/echo", 0, "a=b", ""),
    ("-q --spider 127.0.0.1:$P/hello", 0, "", ""),
    ("-q 127.0.0.1:$P/missing 127.0.0.1:$P/hello", 8, "", "hello"),
    ("-q --max-redirect 2 127.0.0.1:$P/circle", 8, "", ""),
    ("-q 127.0.0.1:$C", 4, "", ""),
    ("-q -T 0.2 -t 2 --waitretry 0 127.0.0.1:$Q", 4, "", ""),
    ("-qO- https://localhost:$T/hello", 5, "", ""),
    ("-qO- --no-check-certificate https://localhost:$T/hello", 0, "hello\n", ""),
    (
        "-qO- --https-only --secure-protocol=TLSv1_2 --ca-certificate $D/ca.pem https://localhost:$T/hello",
        0,
        "hello\n",
        "",
    ),
    ("http_proxy=http://127.0.0.1:$P -qO- a.test/x", 0, "http://a.test/x\n", ""),
    ("http_proxy=http://127.0.0.1:$C -qO- --no-proxy 127.0.0.1:$P/x", 0, "/x\n", ""),
    ("-qO- -e https_proxy=http://u:p@127.0.0.1:$X --no-check-certificate https://a.test:$T/x", 0, "/x\n", ""),
    ("--no-such-option 127.0.0.1:$P", 2, "", ""),
];

struct Outcome {
    code: Option<i32>,
    out: String,
    /// The requests that the server received, without the parts that identify the client program.
    received: Vec<String>,
    files: Vec<(PathBuf, Vec<u8>)>,
}

fn call(program: &str, server: &Server, words: &str) -> Outcome {
    let own = tempfile::tempdir().expect("a temporary directory");
    let replaced = words
        .replace("$P", &server.port.to_string())
        .replace("$T", &server.tls_port.to_string())
        .replace("$X", &server.proxy_port.to_string())
        .replace("$C", &server.closed_port.to_string())
        .replace("$Q", &server.silent_port.to_string())
        .replace("$D", &server.dir.path().display().to_string())
        .replace("$O", &own.path().display().to_string());
    // Arguments are separated by spaces, and `~` stands for a space inside an argument.
    let mut args = replaced.split(' ').map(|word| word.replace('~', " ")).peekable();
    let variables: Vec<_> =
        std::iter::from_fn(|| args.next_if(|it| it.to_lowercase().contains("_proxy="))).collect();
    if let Some(text) = args.next_if(|word| word.starts_with('<')) {
        std::fs::write(own.path().join("out"), &text[1..]).expect("it is written");
    }
    server.received.lock().expect("no panic").clear();
    let output = Command::new(program)
        .args(args)
        .current_dir(own.path())
        .env_clear()
        .envs(variables.iter().filter_map(|variable| variable.split_once('=')))
        .env("SSL_CERT_DIR", "/nonexistent")
        .stdin(Stdio::null())
        .output()
        .expect("it runs");
    let received = std::mem::take(&mut *server.received.lock().expect("no panic"));
    Outcome {
        code: output.status.code(),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        received: received.iter().map(|request| comparable(request)).collect(),
        files: files_below(own.path(), own.path()),
    }
}

/// Normalizes a request: sorts and lowercases the headers, and drops the user agent.
fn comparable(request: &str) -> String {
    // A form's boundary is random, and its length depends on curl's version.
    let boundary = request.split_once("boundary=").and_then(|(_, rest)| rest.lines().next());
    let request =
        boundary.map_or_else(|| request.to_owned(), |boundary| request.replace(boundary, "BOUNDARY"));
    let (head, body) = request.split_once("\r\n\r\n").unwrap_or((&request, ""));
    let mut lines = head.lines();
    let first = lines.next().unwrap_or_default();
    let mut headers: Vec<_> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| format!("{}: {}", name.to_ascii_lowercase(), value.trim()))
        // Ignore known differences: the user agent, and `Expect: 100-continue`, which only the real curl sends for a
        // file.
        .filter(|line| !line.starts_with("user-agent: curl/") && !line.starts_with("expect: "))
        .filter(|line| !line.starts_with("proxy-connection: "))
        .filter(|line| boundary.is_none() || !line.starts_with("content-length: "))
        .collect();
    headers.sort();
    format!("{first}|{}|{body}", headers.join("|"))
}

fn files_below(root: &Path, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files.extend(files_below(root, &path));
        } else {
            let name = path.strip_prefix(root).expect("it is below").to_owned();
            files.push((name, std::fs::read(&path).unwrap_or_default()));
        }
    }
    files.sort();
    files
}

#[test]
fn ours_does_what_curl_does() {
    let server = Server::start();
    let reference = Path::new("/usr/bin/curl").exists().then_some("/usr/bin/curl");
    if reference.is_none() {
        must_run::skip("curl is not installed: ours is checked against the table only");
    }
    let mut problems = Vec::new();
    for (words, code, out) in CALLS {
        let out = out.replace("$P", &server.port.to_string());
        let ours = call(env!("CARGO_BIN_EXE_hostos-curl"), &server, words);
        if ours.code != Some((*code).into()) || ours.out != out {
            problems.push(format!("{words}: ours gave {:?} {:?}", ours.code, ours.out));
        }
        let Some(reference) = reference else { continue };
        let theirs = call(reference, &server, words);
        if theirs.code != Some((*code).into()) || theirs.out != out {
            problems
                .push(format!("{words}: the table is wrong, curl gave {:?} {:?}", theirs.code, theirs.out));
        }
        if ours.received != theirs.received {
            problems.push(format!("{words}: received {:?}, curl {:?}", ours.received, theirs.received));
        }
        if ours.files != theirs.files {
            problems.push(format!("{words}: wrote {:?}, curl {:?}", names(&ours), names(&theirs)));
        }
    }
    eprintln!("{} calls, {} problems", CALLS.len(), problems.len());
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn scripts_see_times_pipes_and_messages() {
    let server = Server::start();
    for (script, expected) in [
        ("$0 -Ro dated $1/dated; stat -c %Y dated", "1577836800\n"),
        ("echo piped | $0 -T /dev/stdin $1/echo", "piped\n"),
        (
            "$0 -fsS --retry 1 --retry-delay 0.01 $1/flaky 2>&1",
            "curl: (22) The requested URL returned error: 503\nat last\n",
        ),
        // Debian 12's curl fails here, which later releases have corrected.
        ("printf abcdef >whole; $0 -fC - -o whole $1/ranges && cat whole", "abcdef"),
        ("echo fail >.curlrc; for o in -s -q; do HOME=. $0 $o $1 2>&1 | grep -c curlrc; done", "1\n0\n"),
        ("$0 -b jar $1 2>&1 | grep -c 'cookie files'", "1\n"),
        ("$0 -z '1 Jan 2020' $1 2>&1 | grep -c 'write a date'", "1\n"),
    ] {
        let output = Command::new("/bin/sh")
            .args(["-c", script, env!("CARGO_BIN_EXE_hostos-curl"), &format!("127.0.0.1:{}", server.port)])
            .current_dir(server.dir.path())
            .env_clear()
            .output()
            .expect("it runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{script}");
    }
}

#[test]
fn ours_does_what_wget_does() {
    let server = Server::start();
    let link = server.dir.path().join("wget");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_hostos-curl"), &link).expect("a link");
    let mut problems = Vec::new();
    for program in [link.as_path(), Path::new("/usr/bin/wget")].into_iter().filter(|path| path.exists()) {
        for (words, whole) in
            [("<abc -qcO out 127.0.0.1:$P/ranges", "abcdef"), ("<hel -qcO out 127.0.0.1:$P/hello", "hello\n")]
        {
            assert_eq!(
                call(&program.to_string_lossy(), &server, words).files[0].1,
                whole.as_bytes(),
                "{words}"
            );
        }
        for (words, code, out, files) in WGET_CALLS {
            let outcome = call(&program.to_string_lossy(), &server, words);
            let left: Vec<_> = outcome.files.iter().map(|(name, _)| name.to_string_lossy()).collect();
            if outcome.code != Some((*code).into()) || outcome.out != *out || left.join(" ") != *files {
                problems.push(format!(
                    "{} {words}: {:?} {:?} {left:?}",
                    program.display(),
                    outcome.code,
                    outcome.out
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

fn names(outcome: &Outcome) -> Vec<(&Path, usize)> {
    outcome.files.iter().map(|(name, bytes)| (name.as_path(), bytes.len())).collect()
}
