//! Tests finding the programs in directories and on a mirror. A small dynamically linked system program stands in for
//! the Kubernetes programs.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use machine_core::driver::ErrorKind;

use super::*;

const PROGRAM: &str = "/bin/true";
const UNPINNED: Version = Version { minor: 34, patch: 1 };

fn directory() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    for program in Program::ALL {
        std::os::unix::fs::symlink(PROGRAM, directory.path().join(program.name())).unwrap();
    }
    directory
}

fn refusal<T: std::fmt::Debug>(result: Result<T>) -> String {
    let error = result.unwrap_err();
    assert_eq!(error.kind, ErrorKind::Check, "{error}");
    error.message
}

#[test]
fn a_program_starts_with_nothing_but_the_files_that_travel() {
    let programs = Programs::open(directory().path()).unwrap();
    let machine = directory();
    fs::create_dir(machine.path().join("lib")).unwrap();
    for (name, path) in programs.files.iter().filter(|(name, _)| name.starts_with("lib/")) {
        std::os::unix::fs::symlink(path, machine.path().join(name)).unwrap();
    }
    let lib = machine.path().join("lib");
    let listed =
        Command::new(lib.join("ld.so")).arg("--library-path").arg(&lib).args(["--list", PROGRAM]).output();
    let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
    let libraries: Vec<&str> = listed.lines().filter_map(|line| Some(line.split_once("=> ")?.1)).collect();
    assert!(
        !libraries.is_empty() && libraries.iter().all(|it| it.starts_with(lib.to_str().unwrap())),
        "{listed}"
    );

    assert_eq!(Programs::open(machine.path()).unwrap().files["lib/libc.so.6"], lib.join("libc.so.6"));
    fs::remove_file(lib.join("libc.so.6")).unwrap();
    assert!(refusal(Programs::open(machine.path())).contains("needs the library libc.so.6"));
}

#[test]
fn a_directory_is_refused_for_what_is_wrong_with_it() {
    let directory = directory();
    let request =
        |version| Request { version, directory: Some(directory.path().into()), ..Request::default() };
    assert!(refusal(request(None).settings("k", None)).contains("do not report their version"));
    let settings = request(Some(UNPINNED)).settings("k", None).unwrap();
    let older = Version { minor: 33, patch: 0 };
    assert!(refusal(request(Some(older)).settings("k", Some(&settings))).contains("cannot go back"));
    assert!(
        refusal(request(Some(Version { minor: 9, patch: 0 })).settings("k", None)).contains("not supported")
    );

    let check = || request(Some(UNPINNED)).settings("k", None);
    let kubelet = directory.path().join("kubelet");
    let list = directory.path().join("kubelet.sha256");
    fs::write(&list, format!("{}  kubelet\n", hash::<Sha256>(&kubelet).unwrap())).unwrap();
    check().unwrap();
    fs::write(&list, "0".repeat(64)).unwrap();
    assert!(refusal(check()).contains("does not have the hash"));
    fs::remove_file(&kubelet).unwrap();
    assert!(refusal(check()).starts_with("could not read"));
    fs::write(&kubelet, &fs::read(PROGRAM).unwrap()[..2000]).unwrap();
    assert!(refusal(check()).contains("is not a whole Linux program"));
}

/// Starts a mirror that serves the archive of each 1.34 patch version, and counts the requests. Patch 2 has a wrong
/// hash, and patch 9 does not exist.
fn mirror() -> (String, Arc<AtomicUsize>) {
    let mut tar = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
    for name in Program::ALL.map(Program::name).into_iter().chain(["kubectl", "kubeadm"]) {
        tar.append_path_with_name(PROGRAM, format!("kubernetes/server/bin/{name}")).unwrap();
    }
    let archive = tar.into_inner().unwrap().finish().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
            let lines = BufReader::new(&stream).lines().map_while(std::io::Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let (status, body) = match head[0].split_once("/release/v1.34.").unwrap().1 {
                path if path.starts_with('9') => (404, Vec::new()),
                path if !path.contains(".sha256") => (200, archive.clone()),
                path if path.starts_with('2') => (200, vec![b'0'; 64]),
                _ => (200, hex::encode(Sha256::digest(&archive)).into_bytes()),
            };
            write!(
                stream,
                "HTTP/1.1 {status} x\r\ncontent-length: {}\r\nconnection: close\r\n\r\n",
                body.len()
            )
            .unwrap();
            if head[0].starts_with("GET") {
                stream.write_all(&body).unwrap();
            }
        }
    });
    (url, requests)
}

#[test]
fn a_download_is_checked_and_happens_once() {
    let root = tempfile::tempdir().unwrap();
    let store = Store::at(root.path()).unwrap();
    let (mirror, requests) = mirror();
    let request = Request { mirror: Some(mirror), ..Request::default() };
    let get = |patch| {
        request.programs(Version { minor: 34, patch }, Some(Arch::NATIVE), &store, &Cancel::default())
    };
    assert_eq!(refusal(get(9)), "the mirror has no Kubernetes v1.34.9");
    assert!(refusal(get(2)).ends_with("does not have the hash that its server publishes"));
    assert!(refusal(get(3)).ends_with("does not have the hash that Kubernetes' release notes name"));
    assert_eq!(fs::read_dir(store.cache().join("kubernetes")).unwrap().count(), 0);

    let programs = get(1).unwrap();
    assert_eq!(fs::read(&programs.files["kubelet"]).unwrap(), fs::read(PROGRAM).unwrap());
    assert!(programs.kubectl().is_some() && !programs.directory.join("kubeadm").exists());
    let before = requests.load(Ordering::Relaxed);
    get(1).unwrap();
    assert_eq!(requests.load(Ordering::Relaxed), before);
}

#[test]
fn the_programs_of_another_architecture_are_in_a_subdirectory() {
    let directory = directory();
    let root = tempfile::tempdir().unwrap();
    let (other, machine) = if Arch::NATIVE.is_amd64() { (Arch::Arm64, 183) } else { (Arch::Amd64, 62) };
    let request = Request { directory: Some(directory.path().into()), ..Request::default() };
    let store = Store::at(root.path()).unwrap();
    let get = |arch| request.programs(UNPINNED, Some(arch), &store, &Cancel::default());
    assert!(refusal(get(other)).ends_with(&format!("and a machine is {other}")));

    // The header of a static program without segments.
    let mut header = [0; 64];
    header[..6].copy_from_slice(b"\x7fELF\x02\x01");
    header[18] = machine;
    let own = directory.path().join(other.name());
    fs::create_dir(&own).unwrap();
    Program::ALL.iter().for_each(|program| fs::write(own.join(program.name()), header).unwrap());
    assert_eq!(get(other).unwrap().files["kubelet"], own.join("kubelet"));
    assert_eq!(get(Arch::NATIVE).unwrap().files["kubelet"], directory.path().join("kubelet"));
}
