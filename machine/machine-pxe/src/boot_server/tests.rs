//! Tests the boot server's responses without a network.

use super::*;
use crate::dhcp::tests::ask;

const MAC: Mac = Mac([0x52, 0x54, 0, 0, 0, 1]);
const MINE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 20);

struct Fixed;

impl Host for Fixed {
    fn place(&self, _known: &Known) -> Result<(String, Ipv4Addr), String> {
        Ok(("metal1".into(), MINE))
    }

    fn config(&self, known: &Known) -> Result<Value, String> {
        Ok(json!({ "ignition": { "version": "3.3.0" }, "for": known.name }))
    }
}

/// A cluster that is unreachable at first.
struct Away {
    is_unreachable: std::sync::atomic::AtomicBool,
}

impl Host for Away {
    fn place(&self, known: &Known) -> Result<(String, Ipv4Addr), String> {
        Fixed.place(known)
    }

    fn config(&self, known: &Known) -> Result<Value, String> {
        match self.is_unreachable.swap(false, std::sync::atomic::Ordering::SeqCst) {
            true => Err("nobody answers".into()),
            false => Fixed.config(known),
        }
    }
}

fn server(dir: &Path, any: bool) -> BootServer {
    server_of(dir, any, Box::new(Fixed))
}

fn server_of(dir: &Path, any: bool, host: Box<dyn Host>) -> BootServer {
    let config = Config {
        server: Ipv4Addr::new(10, 0, 0, 2),
        base: "http://10.0.0.2".into(),
        proxy: false,
        any,
        book: dir.join("pxe.json"),
        matchbox: Some(dir.to_owned()),
        loaders: vec![dir.to_owned()],
        cmdline: String::new(),
    };
    let release =
        Release { kernel: b"kernel"[..].into(), initramfs: b"initramfs"[..].into(), cmdline: "quiet".into() };
    let mut server = BootServer::new(config, Groups::load(dir).expect("no groups"), release, host);
    server.neighbours = Neighbours { card_at: |_| Some(MAC), probe: |_, _| None };
    server
}

fn body(answer: &Answer) -> String {
    String::from_utf8_lossy(&answer.body).into_owned()
}

#[test]
fn an_unknown_machine_is_refused_until_it_is_approved() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = server(dir.path(), false);
    let discover = ask(MAC, 1, &[(60, b"PXEClient"), (77, b"iPXE")]);
    assert!(server.dhcp(&discover).is_none());
    let target = format!("/ipxe?mac={MAC}");
    assert_eq!(server.http(&target, MINE.into()).status, 403);
    Inventory::update(&dir.path().join("pxe.json"), |inventory| {
        inventory.approve(MAC, None, Approval::Always)
    })
    .expect("approved");
    assert!(server.dhcp(&discover).is_some());
    assert_eq!(server.http(&target, MINE.into()).status, 200);
}

#[test]
fn a_card_in_another_board_is_refused_with_the_reason() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = server(dir.path(), true);
    let status =
        |board| server.http(&format!("/ipxe?mac={MAC}&uuid={}", Uuid::from_u128(board)), MINE.into()).status;
    let trouble =
        || Inventory::read(&dir.path().join("pxe.json")).expect("read").machines[&MAC].trouble.clone();
    assert_eq!((status(1), trouble()), (200, None));
    assert_eq!(status(2), 403);
    assert!(trouble().is_some_and(|text| text.contains("0002, not") && text.contains("pxe forget")));
    assert_eq!((status(1), trouble()), (200, None));
}

#[test]
fn a_held_machine_asks_again_until_it_is_approved() {
    let dir = tempfile::tempdir().expect("a directory");
    let waiting = Ipv4Addr::new(10, 0, 0, 3);
    let server = server(dir.path(), false).holding(vec![waiting]);
    let discover = ask(MAC, 1, &[(60, b"PXEClient"), (77, b"iPXE")]);
    let offered = |server: &BootServer| server.dhcp(&discover).map(|offer| offer[16..20].to_vec());
    assert_eq!(offered(&server), Some(waiting.octets().to_vec()));
    let target = format!("/ipxe?mac={MAC}");
    let script = body(&server.http(&target, waiting.into()));
    assert!(script.contains(&format!("pxe approve {MAC}")) && script.contains("sleep 5"), "{script}");
    let known =
        || Inventory::read(&dir.path().join("pxe.json")).expect("an inventory").machines[&MAC].clone();
    assert!(known().held && known().name.is_none() && known().address.is_none());
    Inventory::update(&dir.path().join("pxe.json"), |inventory| {
        inventory.approve(MAC, None, Approval::Always)
    })
    .expect("approved");
    assert_eq!(offered(&server), Some(MINE.octets().to_vec()));
    assert!(body(&server.http(&target, MINE.into())).contains("kernel http://10.0.0.2/assets/vmlinuz"));
    assert!(!known().held);
}

#[test]
fn a_machine_that_is_approved_while_it_takes_a_waiting_address_asks_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let waiting = Ipv4Addr::new(10, 0, 0, 3);
    let server = server(dir.path(), false).holding(vec![waiting]);
    assert!(server.dhcp(&ask(MAC, 1, &[(60, b"PXEClient"), (77, b"iPXE")])).is_some());
    Inventory::update(&dir.path().join("pxe.json"), |inventory| {
        inventory.approve(MAC, None, Approval::Always)
    })
    .expect("approved");
    let request = ask(MAC, 3, &[(60, b"PXEClient"), (77, b"iPXE"), (50, &waiting.octets())]);
    assert_eq!(server.dhcp(&request).expect("the offer holds")[16..20], waiting.octets());
    let target = format!("/ipxe?mac={MAC}");
    let script = body(&server.http(&target, waiting.into()));
    assert!(script.contains("dhcp || goto again") && !script.contains("secret"), "{script}");
    assert_eq!(server.http(&target, Ipv4Addr::new(10, 0, 0, 4).into()).status, 403);
}

#[test]
fn a_proxy_answers_discovers_on_67_and_requests_on_4011() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut server = server(dir.path(), true);
    server.config.proxy = true;
    let firmware: [(u8, &[u8]); 2] = [(60, b"PXEClient:Arch:00007"), (93, &[0, 7])];
    let discover = ask(MAC, 1, &firmware);
    let request = ask(MAC, 3, &firmware);
    let kind = |answer: Option<Vec<u8>>| answer.map(|answer| answer[242]);
    assert_eq!(kind(server.dhcp_on(67, &discover)), Some(2), "an offer");
    assert_eq!(kind(server.dhcp_on(67, &request)), None, "it is meant for the network's own server");
    assert_eq!(kind(server.dhcp_on(4011, &request)), Some(5), "an acknowledgement");
    assert_eq!(kind(server.dhcp_on(4011, &discover)), Some(5));
}

#[test]
fn firmware_of_another_architecture_gets_nothing_and_the_book_says_why() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = server(dir.path(), true);
    assert!(server.dhcp(&ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 11])])).is_none());
    let trouble = || {
        Inventory::read(&dir.path().join("pxe.json")).expect("an inventory").machines[&MAC].trouble.clone()
    };
    assert!(trouble().is_some_and(|trouble| trouble.contains("64-bit ARM")));
    assert!(server.dhcp(&ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 7])])).is_some());
    assert_eq!(trouble(), None);
}

#[test]
fn each_machine_gets_the_release_of_its_architecture() {
    let dir = tempfile::tempdir().expect("a directory");
    let BootServer { config, groups, host, .. } = server(dir.path(), true);
    let release = |arch: Arch| {
        let bytes = arch.name().as_bytes();
        let dir = dir.path().join(arch.name());
        std::fs::create_dir(&dir)
            .and_then(|()| std::fs::write(dir.join("manifest.json"), bytes))
            .expect("written");
        (
            arch,
            (Release { kernel: bytes.into(), initramfs: bytes.into(), cmdline: arch.console().into() }, dir),
        )
    };
    let server = BootServer::of_releases(config, groups, Arch::ALL.map(release).into(), host);
    let discover = ask(MAC, 1, &[(60, b"PXEClient"), (93, &[0, 11])]);
    assert!(server.dhcp(&discover).is_none());
    let known = Inventory::read(&dir.path().join("pxe.json")).expect("an inventory").machines[&MAC].clone();
    assert!(known.trouble.is_some_and(|trouble| trouble.contains("ipxe-arm64.efi is not installed")));
    std::fs::write(dir.path().join(ARM64_LOADER), "iPXE").expect("written");
    assert!(server.dhcp(&discover).is_some());

    let get = |target: &str| body(&server.http(target, MINE.into()));
    assert_eq!(get("/loader/ipxe-arm64.efi"), "iPXE");
    assert!(get("/boot.ipxe").ends_with("&arch=${buildarch}\n"));
    for (label, arch, suffix) in
        [("arm64", Arch::Arm64, "-arm64"), ("i386", Arch::Amd64, ""), ("", Arch::Amd64, "")]
    {
        let script = get(&format!("/ipxe?mac={MAC}&arch={label}"));
        let line = format!("/assets/vmlinuz{suffix} initrd=initramfs{suffix} {} ", arch.console());
        assert!(script.contains(&line), "{script}");
        for path in [
            format!("vmlinuz{suffix}"),
            format!("initramfs{suffix}"),
            format!("release{suffix}/manifest.json"),
        ] {
            assert_eq!(get(&format!("/assets/{path}")), arch.name());
        }
    }
    assert!(get(&format!("/grub?mac={MAC}&arch=arm64")).contains("  linux \""));
    assert!(get(&format!("/ipxe?mac={MAC}&arch=riscv64")).contains("not a supported architecture"));
}

#[test]
fn a_profile_that_names_its_config_gets_that_and_no_other() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, text).expect("written");
    };
    let args = r#"["flatcar.config.url=http://10.0.0.2/ignition?uuid=${uuid}&mac=${mac:hexhyp}","quiet"]"#;
    write(
        "profiles/os.json",
        &format!(
            r#"{{"id":"os","ignition_id":"os.ign","boot":{{"kernel":"/assets/k","initrd":["/assets/i"],"args":{args}}}}}"#
        ),
    );
    write("profiles/member.json", r#"{"id":"member","ignition_id":"m.json","boot":{"kernel":"/assets/k"}}"#);
    write("groups/os.json", r#"{"profile":"os"}"#);
    write("groups/member.json", r#"{"profile":"member","selector":{"serial":"a b"}}"#);
    write("ignition/os.ign", r#"{"ignition":{"version":"3.3.0"}}"#);
    write("ignition/m.json", r#"{"serial":"{{.serial}}"}"#);
    let server = server(dir.path(), true);
    let get = |target: &str| server.http(target, MINE.into());
    let script = body(&get(&format!("/ipxe?mac={MAC}&serial=1")));
    assert!(script.contains("mac=${mac:hexhyp} quiet\n") && !script.contains("secret="), "{script}");
    let config = get(&format!("/ignition?uuid=&mac={}", MAC.to_string().replace(':', "-")));
    assert_eq!((config.status, &*body(&config)), (200, r#"{"ignition":{"version":"3.3.0"}}"#));
    let foreign = server.http(&format!("/ignition?mac={MAC}"), IpAddr::from([10, 0, 0, 99]));
    assert_eq!(foreign.status, 403);
    // The serial that the machine reports selects another profile, which leaves the config to us.
    let script = body(&get(&format!("/ipxe?mac={MAC}&serial=a%20b")));
    let (_, secret) = script.split_once("ignition?secret=").expect("a secret");
    let open = body(&get(&format!("/ignition?secret={}", secret.split_whitespace().next().expect("digits"))));
    let encoded: String = r#"{"serial":"a b"}"#.bytes().map(|byte| format!("%{byte:02x}")).collect();
    assert!(open.contains(&encoded), "{open}");
}

#[test]
fn the_way_from_script_to_secret_is_gone_once() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = server(dir.path(), true);
    let target = format!("/ipxe?uuid=&mac={}", MAC.to_string().replace(':', "-"));
    let other = IpAddr::from([10, 0, 0, 99]);
    assert_eq!(server.http(&target, other).status, 403, "not from its address");
    let script = body(&server.http(&target, MINE.into()));
    assert!(script.contains("kernel http://10.0.0.2/assets/vmlinuz initrd=initramfs quiet"), "{script}");
    let url =
        script.split_whitespace().find_map(|word| word.strip_prefix("ignition.config.url=http://10.0.0.2"));
    let open = server.http(url.expect("a config"), MINE.into());
    let open: Value = serde_json::from_slice(&open.body).expect("JSON");
    let source = open["ignition"]["config"]["merge"][0]["source"].as_str().expect("a source").to_owned();
    let source = source.strip_prefix("http://10.0.0.2").expect("ours");
    assert!(body(&server.http(source, MINE.into())).contains("metal1"));
    assert_eq!(server.http(source, MINE.into()).status, 410, "a secret is used once");
    assert_eq!(server.http("/ignition?mac=52:54:00:00:00:01", other).status, 403);
}

#[test]
fn a_secret_stays_good_while_the_cluster_cannot_be_asked() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = server_of(dir.path(), true, Box::new(Away { is_unreachable: true.into() }));
    let script = body(&server.http(&format!("/ipxe?mac={MAC}"), MINE.into()));
    let (_, secret) = script.split_once("ignition?secret=").expect("a secret");
    let source = format!("/secret?secret={}", secret.split_whitespace().next().expect("digits"));
    let statuses = [(); 3].map(|()| server.http(&source, MINE.into()).status);
    assert_eq!(statuses, [500, 200, 410]);
}

#[test]
fn only_assets_are_files() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::create_dir(dir.path().join("assets")).expect("a directory");
    std::fs::write(dir.path().join("assets/a"), "asset").expect("written");
    std::fs::write(dir.path().join("outside"), "secret").expect("written");
    let server = server(dir.path(), true);
    let get = |target: &str| server.http(target, MINE.into());
    assert_eq!(body(&get("/assets/a")), "asset");
    assert_eq!(body(&get("/assets/vmlinuz")), "kernel");
    for target in ["/assets/../outside", "/assets//outside", "/assets/", "/outside", "/loader/outside"] {
        assert_eq!(get(target).status, 404, "{target}");
    }
}

#[test]
fn relays_and_old_roms_get_the_answers_that_they_rely_on() {
    use dhcp_packet::{MessageType, Packet};
    let dir = tempfile::tempdir().unwrap();
    let server = server(dir.path(), true);
    let answer = |wanted: [u8; 4]| {
        let request = ask(MAC, 3, &[(60, b"PXEClient"), (50, &wanted), (82, b"\x01\x02p7")]);
        let answer = Packet::decode(&server.dhcp(&request).unwrap()).unwrap();
        assert_eq!(answer.option(82).unwrap(), b"\x01\x02p7");
        answer
    };
    assert_eq!(answer(MINE.octets()).option(67).unwrap(), b"undionly.kpxe\0");
    assert_eq!(answer([192, 0, 2, 7]).kind, MessageType::Nak);
    let garbled = tftp::ReadRequest::parse(b"\0\x01undionly.kpxe\xff\0octet\0").unwrap();
    assert!(server.tftp(&garbled).unwrap_err().starts_with("there is no file"));
}

#[test]
fn the_inventory_has_the_reason_for_a_missing_config_until_the_config_is_served() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_of(dir.path(), true, Box::new(Away { is_unreachable: true.into() }));
    let script = body(&server.http(&format!("/ipxe?mac={MAC}"), MINE.into()));
    let secret = &script.split_once("secret=").unwrap().1[..32];
    for (status, trouble) in [(500, Some("got no config: nobody answers")), (200, None)] {
        assert_eq!(server.http(&format!("/secret?secret={secret}"), MINE.into()).status, status);
        let inventory = Inventory::read(&dir.path().join("pxe.json")).unwrap();
        assert_eq!(inventory.machines[&MAC].trouble.as_deref(), trouble);
    }
}

#[test]
fn simultaneous_downloads_share_one_copy_of_a_file_until_it_changes() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("assets")).unwrap();
    let mut server = server(dir.path(), true);
    server.releases.dirs.insert(Arch::Amd64, dir.path().to_owned());
    for (file, target) in
        [("root", "/assets/release/root"), ("assets/own", "/assets/own"), ("ipxe.efi", "/loader/ipxe.efi")]
    {
        std::fs::write(dir.path().join(file), "old").unwrap();
        let downloads: Vec<Answer> = (0..200).map(|_| server.http(target, MINE.into())).collect();
        assert!(downloads.iter().all(|answer| Arc::ptr_eq(&answer.body, &downloads[0].body)), "{target}");
        std::fs::write(dir.path().join(file), "newer").unwrap();
        assert_eq!(body(&server.http(target, MINE.into())), "newer");
        assert_eq!(body(&downloads[0]), "old");
    }
}

/// Boots the machine until it fetches its config from the address `system`. Returns the boot's secret.
fn boot_from(server: &BootServer, system: Ipv4Addr) -> String {
    let script = body(&server.http(&format!("/ipxe?mac={MAC}"), MINE.into()));
    let secret = script.split_once("secret=").expect("a secret").1[..32].to_owned();
    assert_eq!(server.http(&format!("/secret?secret={secret}"), system.into()).status, 200);
    secret
}

fn write_group(dir: &Path, mut group: Value, boot: &Value) {
    group["profile"] = json!("own");
    for (kind, content) in [("groups", group), ("profiles", json!({ "id": "own", "boot": boot }))] {
        std::fs::create_dir_all(dir.join(kind)).unwrap();
        std::fs::write(dir.join(kind).join("own.json"), content.to_string()).unwrap();
    }
}

#[test]
fn beside_a_router_a_machine_has_the_address_that_its_system_uses() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = server(dir.path(), true);
    server.config.proxy = true;
    let system = Ipv4Addr::new(10, 0, 0, 172);
    boot_from(&server, system);
    assert_eq!(Inventory::read(&server.config.book).unwrap().machines[&MAC].address, Some(system));
    assert!(server.dhcp(&ask(MAC, 1, &[])).is_none());
}

#[test]
fn a_proxy_refuses_a_sender_whose_card_it_cannot_see() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = server(dir.path(), true);
    server.config.proxy = true;
    let target = format!("/ipxe?mac={MAC}");
    assert_eq!(server.http(&target, MINE.into()).status, 200);
    server.neighbours.card_at = |_| None;
    assert_eq!(server.http(&target, MINE.into()).status, 403);
}

#[test]
fn an_address_that_another_device_uses_is_not_leased() {
    let dir = tempfile::tempdir().unwrap();
    let subnet = Subnet::new(Ipv4Addr::new(10, 0, 0, 2), Ipv4Addr::new(255, 255, 255, 0));
    let mut server = server(dir.path(), true).leasing(subnet);
    server.neighbours.probe = |_, address| Some(if address.octets()[3] < 12 { Mac([2; 6]) } else { MAC });
    let offer = server.dhcp(&ask(MAC, 1, &[(60, b"PXEClient")])).unwrap();
    assert_eq!(offer[16..20], [10, 0, 0, 12]);
}

#[test]
fn without_a_router_the_system_gets_the_lease_of_its_firmware() {
    use dhcp_packet::{MessageType, Packet, option};

    let dir = tempfile::tempdir().unwrap();
    let own = Ipv4Addr::new(10, 0, 0, 2);
    let server = server(dir.path(), true).leasing(Subnet::new(own, Ipv4Addr::new(255, 255, 0, 0)));
    let answer = |mac, kind, options: &[(u8, &[u8])]| Packet::decode(&server.dhcp(&ask(mac, kind, options))?);
    assert!(answer(MAC, 1, &[]).is_none(), "a computer that we did not boot");
    let [first, second] =
        [MAC, Mac([2; 6])].map(|mac| answer(mac, 1, &[(60, b"PXEClient")]).unwrap().your_address);
    assert_ne!(first, second);
    let lease = answer(MAC, 3, &[(50, &first.octets())]).unwrap();
    assert_eq!((lease.kind, lease.your_address), (MessageType::Ack, first));
    assert_eq!(lease.address(option::DNS), Some(own));
    assert_eq!(lease.option(option::SUBNET_MASK).unwrap(), [255, 255, 0, 0]);
    assert_eq!(answer(MAC, 3, &[(50, &second.octets())]).unwrap().kind, MessageType::Nak);
    assert!(answer(MAC, 3, &[(54, &[10, 0, 0, 1])]).is_none(), "it chose another server");
}

#[test]
fn an_installed_machine_is_left_to_its_disk_until_a_new_request_or_approval() {
    let dir = tempfile::tempdir().unwrap();
    let discover = ask(MAC, 1, &[(60, b"PXEClient")]);
    for request in [1, 2] {
        let metadata = json!({ "install_disk": "/dev/sda", "install_again": request });
        write_group(dir.path(), json!({ "metadata": metadata }), &Value::Null);
        let server = server(dir.path(), true);
        assert!(server.dhcp(&discover).is_some());
        let secret = boot_from(&server, MINE);
        assert_eq!(server.http("/installed?secret=other", MINE.into()).status, 410);
        assert!(server.dhcp(&discover).is_some(), "the installation may have failed");
        assert_eq!(server.http(&format!("/installed?secret={secret}"), MINE.into()).status, 200);
        assert!(server.dhcp(&discover).is_none());
    }
    let server = server(dir.path(), true);
    assert!(server.dhcp(&discover).is_none());
    server.update(|inventory| inventory.approve(MAC, None, Approval::Always));
    assert!(server.dhcp(&discover).is_some());
}

#[test]
fn groups_decide_whether_ipxe_and_a_cluster_are_needed() {
    let dir = tempfile::tempdir().unwrap();
    let foreign = json!({ "kernel": "/assets/k", "args": ["flatcar.config.url=x"] });
    for (selector, boot, needs_ipxe, are_standalone) in [
        (json!({ "mac": MAC }), &Value::Null, false, false),
        (json!({ "serial": "7" }), &Value::Null, true, false),
        (json!({}), &json!({ "kernel": "/assets/k" }), true, false),
        (json!({ "mac": MAC }), &foreign, true, true),
        (json!({ "mac": Mac([2; 6]) }), &foreign, false, true),
    ] {
        write_group(dir.path(), json!({ "selector": selector }), boot);
        let groups = Groups::load(dir.path()).unwrap();
        assert_eq!(groups.needs_ipxe(&labels(MAC, None)), needs_ipxe, "{selector} {boot}");
        assert_eq!(groups.are_standalone(), are_standalone, "{selector} {boot}");
    }
    assert!(!Groups::default().are_standalone());
}

#[test]
fn an_automatic_approval_ends_with_its_flag_unless_the_machine_has_joined() {
    let dir = tempfile::tempdir().expect("a directory");
    let status = |any: bool| server(dir.path(), any).http(&format!("/ipxe?mac={MAC}"), MINE.into()).status;
    assert_eq!([true, false, true].map(status), [200, 403, 200]);
    Inventory::update(&dir.path().join("pxe.json"), |inventory| {
        inventory.hear(MAC, None, 0).did(Progress::Joined, "joined", 0);
    })
    .expect("written");
    assert_eq!([false, false].map(status), [200, 200]);
}
