//! Tests the table against a hypervisor that listens as QEMU does.

use std::fs::File;
use std::net::{Ipv6Addr, TcpListener};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Mutex;
use std::time::Duration;

use test_kit::free_port;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

#[derive(Clone)]
struct Hypervisor {
    open: Arc<Mutex<Vec<(Forward, TcpListener)>>>,
    may_be_traced: bool,
    process: Arc<File>,
}

impl AsFd for Hypervisor {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.process.as_fd()
    }
}

impl RunningMachine for Hypervisor {
    fn ports(&self) -> Result<Box<dyn PortTable>, DriverError> {
        Ok(Box::new(self.clone()))
    }
}

impl PortTable for Hypervisor {
    fn all(&mut self) -> Result<Vec<Forward>, DriverError> {
        Ok(self.open.lock().unwrap().iter().map(|(forward, _)| forward.clone()).collect())
    }

    fn open(&mut self, forward: &Forward) -> Result<bool, DriverError> {
        let Ok(listener) = TcpListener::bind(here(forward)) else { return Ok(false) };
        listener.set_nonblocking(true).unwrap();
        self.open.lock().unwrap().push((forward.clone(), listener));
        Ok(true)
    }

    fn open_anywhere(&mut self, _: Protocol, _: u16) -> Result<Forward, DriverError> {
        Err(DriverError::failed("no port is free"))
    }

    fn close(&mut self, forward: &Forward) -> Result<(), DriverError> {
        self.open.lock().unwrap().retain(|(open, _)| open != forward);
        Ok(())
    }

    fn raise_backlogs(&mut self) -> bool {
        self.may_be_traced
    }
}

impl Hypervisor {
    fn new(may_be_traced: bool) -> Self {
        Self { open: Arc::default(), may_be_traced, process: Arc::new(tempfile::tempfile().unwrap()) }
    }

    fn table(&self, recorded: &[Forward]) -> Table {
        let address = SocketAddr::new(LOCALHOST, 0);
        let limit = Duration::ZERO;
        let (user, private_key, host_key) = Default::default();
        let login = Login::new(machine_ssh::Target { address, user, private_key, host_key, limit });
        Table::new(&mut self.clone(), recorded, login).unwrap()
    }

    /// Returns the machine's port at which a connection to `address` arrives.
    async fn arrival(&self, address: impl Into<SocketAddr>) -> Option<u16> {
        let mut client = TcpStream::connect(address.into()).await.ok()?;
        for _ in 0..5000 {
            let accept =
                |(it, listener): &(Forward, TcpListener)| Some((it.guest_port, listener.accept().ok()?.0));
            let accepted = self.open.lock().unwrap().iter().find_map(accept);
            if let Some((port, server)) = accepted {
                server.set_nonblocking(true).unwrap();
                TcpStream::from_std(server).unwrap().write_u16(port).await.unwrap();
                return client.read_u16().await.ok();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("the connection was accepted, and never arrived");
    }
}

fn tcp(port: u16) -> MachinePort {
    MachinePort { protocol: Protocol::Tcp, port }
}

fn forward(address: &str, guest_port: u16) -> Forward {
    Forward {
        protocol: Protocol::Tcp,
        host_address: address.parse().unwrap(),
        host_port: free_port(),
        guest_port,
    }
}

#[tokio::test]
async fn ports_are_open_on_both_loopbacks_whether_the_backlog_can_be_raised_or_not() {
    for may_be_traced in [true, false] {
        let mut vm = Hypervisor::new(may_be_traced);
        let [ssh, added, six] = [forward("127.0.0.1", 22), forward("127.0.0.1", 80), forward("::1", 81)];
        assert!(vm.open(&ssh).unwrap() && vm.open(&added).unwrap());
        let recorded = [ssh.clone(), added.clone(), six.clone()];
        let port = free_port();
        let published = Bindings::from([((tcp(port), None), "web".to_owned())]);
        let mut table = vm.table(&recorded);
        // The second round simulates a new companion after a crash.
        for _ in 0..2 {
            table = vm.table(&recorded);
            tokio::task::yield_now().await;
            table.reconcile(&vm, &recorded, published.clone(), true).await.unwrap();
            for address in [LOCALHOST, Ipv6Addr::LOCALHOST.into()] {
                assert_eq!(vm.arrival((address, port)).await, Some(port));
                assert_eq!(vm.arrival((address, added.host_port)).await, Some(80));
            }
            assert_eq!(vm.arrival(here(&six)).await, Some(81));
            let in_qemu = vm.all().unwrap();
            assert_eq!((in_qemu.len(), in_qemu.contains(&ssh)), (4, true), "{in_qemu:?}");
            assert_eq!(in_qemu.contains(&added), may_be_traced);
            assert_eq!((table.list()[0].forward.host_port, table.list()[0].note.as_str()), (port, ""));
        }
        vm.close(&added).unwrap();
        table.reconcile(&vm, &recorded[..1], Bindings::new(), true).await.unwrap();
        assert_eq!(vm.all().unwrap(), [ssh]);
        for port in [port, added.host_port, six.host_port] {
            probe(Protocol::Tcp, (Ipv6Addr::UNSPECIFIED, port).into()).expect("free on every address");
        }
    }
}

#[tokio::test]
async fn a_port_opens_on_each_address_that_was_given_and_a_taken_one_is_noted() {
    let vm = Hypervisor::new(true);
    let port = free_port();
    let at = |address: &str| ((tcp(port), address.parse().ok()), "web".to_owned());
    let mut table = vm.table(&[]);
    table.reconcile(&vm, &[], ["127.0.0.11", "127.0.0.12", "::1"].map(at).into(), true).await.unwrap();
    let open: Vec<String> = table.list().iter().map(|it| here(&it.forward).to_string()).collect();
    assert_eq!(open, ["127.0.0.11", "127.0.0.12", "[::1]"].map(|address| format!("{address}:{port}")));
    probe(Protocol::Tcp, SocketAddr::new(LOCALHOST, port)).expect("not on 127.0.0.1");

    table.reconcile(&vm, &[], Bindings::new(), true).await.unwrap();
    let _other = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).unwrap();
    table.reconcile(&vm, &[], [at("")].into(), true).await.unwrap();
    assert!(table.list()[0].note.starts_with(&format!("another program has [::1]:{port}")));
}

#[tokio::test]
async fn a_port_of_the_mesh_takes_its_number_once_that_is_free_but_a_containers_port_stays() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    let [of_mesh, of_container] = [80, 90];
    let published = Bindings::from([of_mesh, of_container].map(|port| ((tcp(port), None), "web".to_owned())));
    let other_member = [of_mesh, of_container].map(|port| TcpListener::bind((LOCALHOST, port)).unwrap());
    let vm = Hypervisor::new(true);
    let mut table = vm.table(&[]);
    table.mesh.insert(tcp(of_mesh));
    table.reconcile(&vm, &[], published.clone(), true).await.unwrap();
    assert_eq!(Vec::from_iter(table.displaced().map(has_free_number)), [false]);

    let displaced = table.list();
    drop(other_member);
    table.reconcile(&vm, &[], published, true).await.unwrap();
    assert_eq!(vm.arrival((LOCALHOST, of_mesh)).await, Some(of_mesh));
    assert_eq!(vm.arrival((LOCALHOST, of_container)).await, None);
    assert_eq!(table.displaced().count(), 0);

    // A displaced port needs no warning if another member has its number.
    let is_covered = |port| table.list().iter().any(|other| other.stands_in_for(port));
    assert_eq!(Vec::from_iter(displaced.iter().map(is_covered)), [true, false]);
}

#[tokio::test]
async fn the_machines_own_port_is_no_conflict_unless_another_program_has_it_on_ipv6() {
    let vm = Hypervisor::new(true);
    let port = free_port();
    let published = Bindings::from([((tcp(port), None), "web".to_owned())]);
    let mut table = vm.table(&[]);
    let conflict =
        |table: &Table| crate::ports::taken::conflict(&published, false, |it| table.holds(it, &[]));
    table.reconcile(&vm, &[], published.clone(), true).await.unwrap();
    assert_eq!(conflict(&table), None);
    table.reconcile(&vm, &[], Bindings::new(), true).await.unwrap();
    let _other = TcpListener::bind((Ipv6Addr::LOCALHOST, port)).unwrap();
    assert!(conflict(&table).unwrap().contains(&format!("[::1]:{port}/tcp: address already in use")));
    table.reconcile(&vm, &[], published.clone(), true).await.unwrap();
    assert!(conflict(&table).is_some());
}

#[tokio::test]
async fn open_ports_follow_the_setting_for_the_lan() {
    if !test_kit::own_mounts_and_network() {
        return;
    }
    for (port, may_be_traced, has_crashed) in [(7000, true, false), (7010, true, true), (7020, false, false)]
    {
        let vm = Hypervisor::new(may_be_traced);
        let published =
            [(tcp(port), None), (tcp(port + 1), Some(LOCALHOST))].map(|it| (it, "web".to_owned()));
        let mut table = vm.table(&[]);
        for is_on_lan in [false, true, false] {
            if has_crashed {
                table = vm.table(&[]);
                tokio::task::yield_now().await;
            }
            table.is_on_lan = is_on_lan;
            table.reconcile(&vm, &[], published.clone().into(), true).await.unwrap();
            assert_eq!(vm.arrival((LOCALHOST, port)).await, Some(port));
            assert_eq!(vm.arrival(([127, 0, 0, 9], port)).await, is_on_lan.then_some(port));
            assert_eq!(vm.arrival(([127, 0, 0, 9], port + 1)).await, None);
        }
    }
}
