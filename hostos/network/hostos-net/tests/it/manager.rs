//! A link's life cycle: a lease, a reboot, a missing server, a new configuration and router advertisements.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hostos_net::{Configuration, Network, NetworkPaths, NetworkUpError};

use crate::neighbour::{GIVEN, Neighbour, ip, with_neighbour};

const LIMIT: Duration = Duration::from_secs(60);

fn places(dir: &Path) -> NetworkPaths {
    NetworkPaths { leases: dir.join("leases"), resolv_conf: dir.join("resolv.conf") }
}

fn configuration(dir: &Path, text: &str) -> Configuration {
    let directory = dir.join("network");
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).expect("made");
    fs::write(directory.join("10-test.network"), text).expect("written");
    let (configuration, warnings) = Configuration::below(&[directory]);
    assert_eq!(warnings, Vec::<String>::new());
    configuration
}

/// Brings the network up, and passes it to `look`.
fn up(dir: &Path, text: &str, look: impl AsyncFnOnce(&Network)) -> Result<(), NetworkUpError> {
    let configuration = configuration(dir, text);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let network = Network::bring_up(&configuration, &places(dir), LIMIT).await?;
        look(&network).await;
        Ok(())
    })
}

async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    test_kit::Wait::up_to(Duration::from_secs(30)).until_async(what, async || holds()).await;
}

const DHCP: &str = "[Match]\nName=veth0\n[Network]\nDHCP=ipv4\nIPv6AcceptRA=no\n[DHCP]\nUseDomains=yes\nRouteMetric=77\nHostname=our-name\n";

fn option(request: &[(u8, Vec<u8>)], code: u8) -> Option<&[u8]> {
    request.iter().find(|(other, _)| *other == code).map(|(_, value)| value.as_slice())
}

#[test]
fn a_lease_is_taken_kept_over_a_reboot_and_over_a_servers_absence() {
    with_neighbour(|neighbour: &Neighbour| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let resolv_conf = || fs::read_to_string(dir.path().join("resolv.conf")).unwrap_or_default();
        up(dir.path(), DHCP, async |network| {
            let online = network.online().expect("it has an address");
            assert_eq!((online.link.as_str(), online.address), ("veth0", GIVEN.into()));
            assert_eq!(network.hostname().as_deref(), Some("given-name"));
            assert_eq!(network.time_servers(), ["10.77.0.123"]);
            assert!(ip("-4 addr show dev veth0").contains("10.77.0.42/24"));
            let routes = ip("route show default");
            assert!(
                routes.contains("via 10.77.0.1 dev veth0 proto dhcp src 10.77.0.42 metric 77"),
                "{routes}"
            );
            assert_eq!(resolv_conf(), "nameserver 10.77.0.53\nsearch lan.test\n");
            eventually("the lease is kept", || dir.path().join("leases/veth0.json").exists()).await;
        })
        .expect("it comes up");
        let requests = neighbour.requests();
        assert_eq!(option(&requests[0], 53), Some(&[1][..]), "it discovers first");
        assert_eq!(option(&requests[0], 12), Some(&b"our-name"[..]));

        // After a reboot, the client requests its previous address.
        ip("addr flush dev veth0");
        neighbour.received.lock().expect("no panic").clear();
        up(dir.path(), DHCP, async |_| {}).expect("it comes up");
        let requests = neighbour.requests();
        assert_eq!(option(&requests[0], 53), Some(&[3][..]), "it requests at once");
        assert_eq!(option(&requests[0], 50), Some(&GIVEN.octets()[..]));

        // A reboot while the server is away: the lease still holds.
        ip("addr flush dev veth0");
        neighbour.mute.store(true, Ordering::SeqCst);
        up(dir.path(), DHCP, async |network| {
            assert_eq!(network.online().expect("it has an address").address, GIVEN);
            assert!(ip("-4 addr show dev veth0").contains("10.77.0.42/24"));
        })
        .expect("it comes up");
    });
}

#[test]
fn a_declared_network_replaces_a_leased_one() {
    with_neighbour(|_| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        up(dir.path(), DHCP, async |_| {}).expect("it comes up");
        let text = "[Match]\nName=veth*\n[Link]\nMTUBytes=1400\nMACAddress=02:00:00:00:00:77\n[Network]\n\
                    Address=10.77.0.7/24\nAddress=fd00:77::7/64\nGateway=10.77.0.1\nDNS=10.77.0.54\nDomains=own.test\n\
                    NTP=time.test\nIPv6AcceptRA=no\n[Route]\nDestination=192.0.2.0/24\nGateway=10.77.0.9\nMetric=5\n";
        up(dir.path(), text, async |network| {
            let online = network.online().expect("it has an address");
            assert_eq!(online.address.to_string(), "10.77.0.7");
            assert_eq!(network.time_servers(), ["time.test"]);
            let addresses = ip("addr show dev veth0");
            assert!(addresses.contains("inet 10.77.0.7/24") && addresses.contains("inet6 fd00:77::7/64"));
            assert!(!addresses.contains("10.77.0.42"), "the lease's address is gone: {addresses}");
            assert!(addresses.contains("mtu 1400") && addresses.contains("02:00:00:00:00:77"), "{addresses}");
            let routes = ip("route");
            assert!(routes.contains("default via 10.77.0.1 dev veth0 proto static"), "{routes}");
            assert!(
                routes.contains("192.0.2.0/24 via 10.77.0.9 dev veth0 proto static metric 5"),
                "{routes}"
            );
            assert!(!routes.contains("dhcp"), "the lease's route is gone: {routes}");
            let text = fs::read_to_string(dir.path().join("resolv.conf")).expect("written");
            assert_eq!(text, "nameserver 10.77.0.54\nsearch own.test\n");
        })
        .expect("it comes up");
    });
}

#[test]
fn a_bridge_is_built_changed_and_removed_while_the_network_runs() {
    with_neighbour(|_| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = dir.path().join("bridged");
        fs::create_dir(&directory).expect("made");
        let write = |name: &str, text: &str| fs::write(directory.join(name), text).expect("written");
        let read = || Configuration::below(std::slice::from_ref(&directory)).0;
        write("br0.netdev", "[NetDev]\nName=br0\nKind=bridge\n[Bridge]\nPriority=7\n");
        write("port.network", "[Match]\nName=enp9*\n[Network]\nBridge=br0\n");
        write("br0.network", &DHCP.replace("veth0", "br0"));
        write("typo.network", "[Match]\nName=eht0\n[Network]\nBond=bond0\n");
        ip("link property add dev veth0 altname enp9s0");
        up(dir.path(), DHCP, async |network| {
            let has_lease = |link: &str| ip(&format!("-4 addr show dev {link}")).contains("10.77.0.42/24");
            let warnings = network.reload(&read()).await.expect("it is applied");
            assert!(
                warnings.len() == 2 && warnings[0].starts_with("typo.network matches no link"),
                "{warnings:?}"
            );
            eventually("the bridge has the lease", || has_lease("br0") && !has_lease("veth0")).await;
            assert!(ip("-d link show br0").contains(" priority 7 "));

            ip("addr add 192.0.2.7/32 dev br0");
            network.reload(&read()).await.expect("it is applied");
            tokio::time::sleep(Duration::from_millis(300)).await;
            assert!(ip("addr show dev br0").contains("192.0.2.7"), "an unchanged link is left alone");

            write("br0.netdev", "[NetDev]\nName=br0\nKind=bridge\n[Bridge]\nPriority=8\n");
            network.reload(&read()).await.expect("it is applied");
            assert!(ip("-d link show br0").contains(" priority 8 "));
            eventually("the new bridge has the lease", || has_lease("br0")).await;

            network.reload(&configuration(dir.path(), DHCP)).await.expect("it is applied");
            eventually("the link has the lease again", || has_lease("veth0")).await;
            assert!(!ip("link").contains("br0"));
        })
        .expect("it comes up");
    });
}

#[test]
fn a_router_alone_makes_a_network() {
    with_neighbour(|neighbour| {
        neighbour.mute.store(true, Ordering::SeqCst);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let text = "[Match]\nName=veth0\n[Network]\nDHCP=no\nIPv6AcceptRA=yes\n";
        up(dir.path(), text, async |network| {
            let online = network.online().expect("it has an address");
            assert!(online.address.to_string().starts_with("fd00:77:"), "{online:?}");
            let resolv_conf = dir.path().join("resolv.conf");
            eventually("the router's name server is taken", || {
                fs::read_to_string(&resolv_conf).is_ok_and(|text| text == "nameserver fd00:77::53\n")
            })
            .await;
            assert!(ip("-6 route show default").contains("dev veth0 proto ra"));
        })
        .expect("it comes up");
        assert!(neighbour.requests().is_empty(), "DHCP is not asked");
    });
}

#[test]
fn a_link_that_need_not_be_online_holds_nothing_up() {
    with_neighbour(|_| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let text = "[Match]\nName=veth0\n[Link]\nRequiredForOnline=no\n[Network]\nDHCP=yes\n";
        up(dir.path(), text, async |network| assert_eq!(network.online(), None)).expect("it comes up");
        let text = "[Match]\nName=veth0\n[Link]\nUnmanaged=yes\n";
        up(dir.path(), text, async |network| assert_eq!(network.online(), None)).expect("it comes up");
    });
}

/// Starts the network in the background, and passes it to `look` while it comes up.
fn start(dir: &Path, text: &str, look: impl AsyncFnOnce(Network)) {
    let configuration = configuration(dir, text);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        look(Network::start(&configuration, &places(dir)).await.expect("it starts")).await
    });
}

#[test]
fn a_network_that_comes_late_is_taken_all_the_same() {
    with_neighbour(|neighbour| {
        neighbour.mute.store(true, Ordering::SeqCst);
        let dir = tempfile::tempdir().expect("a temporary directory");
        start(dir.path(), DHCP, async |mut network| {
            let error =
                network.wait_online(Duration::from_millis(200)).await.expect_err("no server responds");
            assert!(matches!(error, NetworkUpError::TooLate(_)), "{error}");
            assert!(network.is_waiting());
            neighbour.mute.store(false, Ordering::SeqCst);
            let online =
                tokio::time::timeout(LIMIT, network.come_online()).await.expect("the server is back");
            assert_eq!(online.address, GIVEN);
            assert!(!network.is_waiting());
        });
    });
}

#[test]
fn an_address_is_given_up_when_its_server_wants_it_back() {
    with_neighbour(|neighbour| {
        neighbour.brief.store(true, Ordering::SeqCst);
        let dir = tempfile::tempdir().expect("a temporary directory");
        up(dir.path(), DHCP, async |_| {
            neighbour.refuse.store(true, Ordering::SeqCst);
            let has = || ip("-4 addr show dev veth0").contains("10.77.0.42/24");
            eventually("the address is gone", || !has()).await;
            neighbour.refuse.store(false, Ordering::SeqCst);
            eventually("there is a new lease", has).await;
        })
        .expect("it comes up");
    });
}

#[test]
fn routes_of_a_lease_replace_its_router() {
    with_neighbour(|neighbour| {
        neighbour.classless.store(true, Ordering::SeqCst);
        let dir = tempfile::tempdir().expect("a temporary directory");
        up(dir.path(), DHCP, async |_| {
            let routes = ip("route");
            for wanted in [
                "default via 10.77.0.1 dev veth0 proto dhcp src 10.77.0.42 metric 77",
                "192.0.2.0/24 via 10.77.0.9 dev veth0 proto dhcp src 10.77.0.42 metric 77",
                "198.51.100.7 dev veth0 proto dhcp scope link src 10.77.0.42 metric 77",
            ] {
                assert!(routes.contains(wanted), "{wanted}: {routes}");
            }
        })
        .expect("it comes up");
    });
}

#[test]
fn a_server_gives_addresses_where_the_router_says_so() {
    with_neighbour(|neighbour| {
        neighbour.managed.store(true, Ordering::SeqCst);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let text = "[Match]\nName=veth0\n[Network]\nDHCP=ipv6\nIPv6AcceptRA=yes\n";
        up(dir.path(), text, async |network| {
            assert_eq!(
                network.online().expect("it has an address").address.to_string(),
                crate::server6::GIVEN
            );
            let resolv_conf = dir.path().join("resolv.conf");
            eventually("both name servers are taken", || {
                fs::read_to_string(&resolv_conf)
                    .is_ok_and(|text| text == "nameserver fd00:77::54\nnameserver fd00:77::53\n")
            })
            .await;
        })
        .expect("it comes up");
    });
}

#[test]
fn the_mtu_of_a_lease_is_used_on_request_and_without_a_file() {
    assert!(hostos_net::file::NetworkFile::automatic().dhcp.use_mtu);
    with_neighbour(|neighbour| {
        for (setting, mtu) in [("", "mtu 1500"), ("UseMTU=yes", "mtu 1450")] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            up(dir.path(), &format!("{DHCP}{setting}\n"), async |_| {
                assert!(ip("link show veth0").contains(mtu), "{mtu}")
            })
            .expect("it comes up");
        }
        assert!(option(&neighbour.requests()[0], 55).is_some_and(|requested| requested.contains(&26)));
    });
}
