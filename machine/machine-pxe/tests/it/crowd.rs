//! Tests 200 computers that boot at the same time. Each is a thread with its own loopback address in a private network.
//!
//! They never repeat a request, so one dropped datagram or connection fails the test.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use dhcp_packet::{MessageType, Packet, option};
use machine_pxe::groups::Groups;
use machine_pxe::installer::{Options, Server, Stage};
use machine_pxe::sockets::Sockets;
use machine_pxe::{BootServer, Config, Host, Inventory, Known, Mac, Progress, Release, loader_dirs};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrIn, bind, connect, setsockopt, socket, sockopt,
};
use serde_json::{Value, json};
use url::Url;

const CLIENTS: u8 = 200;
const SERVER: Ipv4Addr = Ipv4Addr::LOCALHOST;
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(120));
const LOADER_SIZE: usize = 75_000;
const KERNEL_SIZE: usize = 1 << 20;
/// The size of the initramfs. It exceeds a socket's buffers, so the server must hold the file while the client is not
/// reading.
const INITRAMFS_SIZE: usize = 8 << 20;

#[test]
#[ignore = "needs root for a network namespace"]
fn all_reach_the_installer() {
    assert!(test_kit::own_mounts_and_network());
    let dir = files();
    let server = Server::start(Options::new("lo", dir.path().to_owned(), "{}".into(), dir.path())).unwrap();
    clients().for_each(|client| server.pick(client.mac));
    boot_all();
    for client in clients() {
        let computer = server.computer(client.mac).unwrap();
        assert_eq!((computer.stage, computer.address), (Stage::Started, Some(client.address)));
    }
}

#[test]
#[ignore = "needs root for a network namespace"]
fn all_get_the_config_of_a_worker() {
    assert!(test_kit::own_mounts_and_network());
    let dir = files();
    add_neighbours();
    let book = dir.path().join("pxe.json");
    let config = Config {
        server: SERVER,
        base: format!("http://{SERVER}"),
        proxy: true,
        any: true,
        book: book.clone(),
        matchbox: None,
        loaders: loader_dirs(dir.path()),
        cmdline: String::new(),
    };
    let read = |name| fs::read(dir.path().join(name)).unwrap().into();
    let release = Release { kernel: read("kernel"), initramfs: read("initramfs"), cmdline: String::new() };
    let server = BootServer::new(config, Groups::default(), release, Box::new(OpenCluster));
    let sockets = Sockets::bind(SERVER, 80, true).unwrap();
    thread::spawn(move || sockets.serve(&server, &AtomicBool::new(false)));
    boot_all();
    let inventory = Inventory::read(&book).unwrap();
    for client in clients() {
        let known = &inventory.machines[&client.mac];
        assert_eq!((known.progress, known.address), (Progress::Configured, Some(client.address)));
    }
}

/// Enters each client's card into the ARP table, where a proxy looks for it. The loopback device has no such entries.
fn add_neighbours() {
    let entries =
        clients().map(|it| format!("ip neighbour add {} lladdr {} dev cards\n", it.address, it.mac));
    let script = format!("ip link add cards up type bridge\n{}", String::from_iter(entries));
    assert!(Command::new("sh").args(["-ec", &script]).status().unwrap().success());
}

struct OpenCluster;

impl Host for OpenCluster {
    fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String> {
        Ok((known.mac.to_string(), Ipv4Addr::UNSPECIFIED))
    }

    fn config(&self, _known: &Known) -> Result<Value, String> {
        Ok(json!({}))
    }
}

/// Creates a directory that holds a release. The directory also has an iPXE loader in `ipxe/`, so that it can serve as
/// a storage path.
fn files() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("ipxe")).unwrap();
    for (name, size) in
        [("ipxe/undionly.kpxe", LOADER_SIZE), ("kernel", KERNEL_SIZE), ("initramfs", INITRAMFS_SIZE)]
    {
        fs::write(dir.path().join(name), vec![7; size]).unwrap();
    }
    let entry = json!({ "sha256": "", "size": 0 });
    let manifest = json!({
        "format": 1, "version": "1", "flavor": "metal", "kernel_version": "6", "cmdline": "",
        "kernel": "kernel", "initramfs": "initramfs", "files": { "kernel": entry, "initramfs": entry },
    });
    fs::write(dir.path().join("manifest.json"), manifest.to_string()).unwrap();
    dir
}

/// Boots all clients. No client reads its initramfs before the server has begun sending to all clients.
fn boot_all() {
    let before = peak_memory();
    let loading = at_once(clients(), |client| {
        let script = client.script();
        let url = |command: &str| {
            let line = script.lines().find(|line| line.starts_with(command)).unwrap();
            line.split(' ').find(|word| word.starts_with("http://")).unwrap()
        };
        assert_eq!(length(client.get(url("kernel"))), KERNEL_SIZE);
        let initramfs = client.get(url("initrd"));
        (client, script, initramfs)
    });
    at_once(loading, |(client, script, initramfs)| {
        assert_eq!(length(initramfs), INITRAMFS_SIZE);
        let url =
            script.split_whitespace().find_map(|word| word.strip_prefix("ignition.config.url=")).unwrap();
        let config: Value = serde_json::from_reader(client.get(url)).unwrap();
        if let Some(source) = config["ignition"]["config"]["merge"][0]["source"].as_str() {
            client.text(source);
        }
    });
    let growth = peak_memory() - before;
    eprintln!("the peak memory of server and clients grew by {} MiB", growth >> 20);
    assert!(growth < INITRAMFS_SIZE * usize::from(CLIENTS) / 10);
}

fn at_once<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: fn(T) -> R) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

fn peak_memory() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap();
    kib.parse::<usize>().unwrap() << 10
}

fn length(mut body: BufReader<TcpStream>) -> usize {
    std::io::copy(&mut body, &mut std::io::sink()).unwrap().try_into().unwrap()
}

fn clients() -> impl Iterator<Item = Client> {
    (1..=CLIENTS)
        .map(|number| Client { mac: Mac([2, 0, 0, 0, 0, number]), address: [127, 0, 1, number].into() })
}

struct Client {
    mac: Mac,
    address: Ipv4Addr,
}

impl Client {
    /// Makes the requests that a BIOS and iPXE would make, and returns the script that names the kernel.
    fn script(&self) -> String {
        assert_eq!(self.tftp(&self.boot_file(b"BIOS")), LOADER_SIZE);
        let script = self.text(&self.boot_file(b"iPXE"));
        if script.contains("chain ipxe?") {
            self.text(&format!("http://{SERVER}/ipxe?mac={}", self.mac))
        } else {
            script
        }
    }

    fn boot_file(&self, user_class: &[u8]) -> String {
        let mut discover = Packet::new(MessageType::Discover, 1, self.mac.0);
        discover.add(option::VENDOR_CLASS, b"PXEClient");
        discover.add(option::USER_CLASS, user_class);
        let socket = self.udp(67);
        socket.send(&discover.encode()).unwrap();
        let mut offer = [0; 1500];
        let length = socket.recv(&mut offer).expect("an offer");
        String::from_utf8(Packet::decode(&offer[..length]).unwrap().file).unwrap()
    }

    /// Fetches a file by TFTP and returns its length.
    fn tftp(&self, file: &str) -> usize {
        let socket = self.udp(69);
        socket.send(format!("\0\x01{file}\0octet\0").as_bytes()).unwrap();
        let mut block = [0; 516];
        for _ in 0..u16::MAX {
            let length = socket.recv(&mut block).expect("a block");
            assert_eq!(block[..2], [0, 3], "{}", String::from_utf8_lossy(&block));
            socket.send(&[0, 4, block[2], block[3]]).unwrap();
            if length < block.len() {
                return usize::from(u16::from_be_bytes([block[2], block[3]]) - 1) * 512 + length - 4;
            }
        }
        panic!("{file} does not end");
    }

    fn udp(&self, port: u16) -> UdpSocket {
        let socket = UdpSocket::bind((self.address, 0)).unwrap();
        socket.connect((SERVER, port)).unwrap();
        socket.set_read_timeout(TIMEOUT).unwrap();
        socket
    }

    fn text(&self, url: &str) -> String {
        let mut text = String::new();
        self.get(url).read_to_string(&mut text).unwrap();
        text
    }

    /// Sends a GET that must succeed, and returns a reader at the start of the response's body.
    fn get(&self, url: &str) -> BufReader<TcpStream> {
        let url = Url::parse(url).unwrap();
        let address = |ip, port| SockaddrIn::from(SocketAddrV4::new(ip, port));
        let fd = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None).unwrap();
        // With the loopback's large segments, the kernel would buffer megabytes for each client.
        setsockopt(&fd, sockopt::TcpMaxSeg, &1460).unwrap();
        bind(fd.as_raw_fd(), &address(self.address, 0)).unwrap();
        connect(fd.as_raw_fd(), &address(SERVER, url.port().unwrap_or(80))).unwrap();
        let mut stream = TcpStream::from(fd);
        stream.set_read_timeout(TIMEOUT).unwrap();
        write!(stream, "GET {} HTTP/1.1\r\n\r\n", &url[url::Position::BeforePath..]).unwrap();
        let mut answer = BufReader::with_capacity(1 << 16, stream);
        let head: Vec<String> =
            (&mut answer).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "HTTP/1.1 200 OK", "{url}");
        answer
    }
}
