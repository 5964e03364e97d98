//! Runs [`Controller`] against imitations. [`habits`] has what makers do; this file has the failures.

mod habits;
mod ipmi;
mod redfish;

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use serde_json::json;

use super::*;
use ipmi::IpmiMock;
use redfish::{RedfishMock, refuse};

/// Time enough for any number of attempts, which follow each other at once.
const TIMING: Timing = Timing {
    request: Duration::from_secs(30),
    call: Duration::from_secs(30),
    pause: Duration::from_micros(10),
    poll: Duration::from_micros(10),
    settle: Duration::from_secs(30),
    boot: Duration::from_secs(30),
};

fn controller<'a>(address: &'a Address, protocol: impl Protocol + 'a, cancel: &'a Cancel) -> Controller<'a> {
    Controller {
        address,
        protocol: Box::new(protocol),
        call: Call { cancel, observer: None, timing: TIMING },
    }
}

#[test]
fn a_refused_boot_device_leaves_the_power_as_it_was() {
    for (state, boots) in [("On", &["None"][..]), ("Off", &[])] {
        let mock = RedfishMock::start(json!({ "PowerState": state }), |_, request| {
            (request.method == "PATCH").then(|| refuse(400, "Base.1.8.PropertyNotWritable"))
        });
        let error = mock.run(|it| it.boot_once_from(BootDevice::Network)).unwrap_err();
        assert!(error.message.contains("PropertyNotWritable") && error.hint.contains("ipmi://"), "{error:?}");
        assert_eq!(mock.computer().system["PowerState"], state);
        assert_eq!(mock.computer().boots, boots);
    }
}

#[test]
fn a_controller_that_stays_busy_is_reported_and_the_power_restored() {
    let mock = RedfishMock::start(json!({}), |_, request| {
        (request.method == "PATCH").then(|| refuse(400, "iLO.2.15.UnableToModifyDuringSystemPOST"))
    });
    let outcome = mock.run(|it| {
        it.call.timing.settle = Duration::from_millis(20);
        it.boot_once_from(BootDevice::Network)
    });
    assert!(outcome.unwrap_err().hint.contains("stays busy"));
    assert_eq!(mock.computer().system["PowerState"], "On");
}

#[test]
fn an_interruption_restores_the_power() {
    for method in ["POST", "PATCH"] {
        let mock = RedfishMock::start(json!({}), move |computer, request| {
            if request.method == method {
                computer.cancel.cancel();
            }
            None
        });
        let error = mock.run(|it| it.boot_once_from(BootDevice::Network)).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Cancelled);
        assert_eq!(mock.computer().system["PowerState"], "On");
        assert_eq!(mock.computer().boots.len(), 1);
    }
}

#[test]
fn a_computer_that_stays_off_is_reported() {
    let mock = RedfishMock::start(json!({}), |computer, request| {
        let is_off = computer.system["PowerState"] == "Off";
        (request.method == "POST" && is_off).then(|| refuse(400, "Base.1.8.GeneralError"))
    });
    let error = mock.run(|it| it.boot_once_from(BootDevice::Network)).unwrap_err();
    assert!(error.evidence.concat().contains("may be off"), "{error:?}");
}

#[test]
fn a_missing_boot_device_is_found_before_the_power_is_cut() {
    let boot = json!({ "Boot": { "BootSourceOverrideTarget@Redfish.AllowableValues": ["Hdd", "Pxe"] } });
    let mock = RedfishMock::start(boot, |_, _| None);
    let error = mock.run(|it| it.boot_once_from(BootDevice::Cd)).unwrap_err();
    assert_eq!(error.evidence, ["it offers Hdd, Pxe"]);
    assert!(mock.computer().methods.iter().all(|method| method == "GET"));
}

/// More attempts could lock the account.
#[test]
fn a_wrong_password_is_sent_once() {
    let mock = RedfishMock::start(json!({}), |_, _| Some(refuse(401, "Base.1.8.NoValidSession")));
    let error = mock.run(|it| it.boot_once_from(BootDevice::Network)).unwrap_err();
    assert!(error.hint.contains("user and password"));
    assert_eq!(mock.computer().methods.len(), 1);

    let mock = IpmiMock::new(|_, _| Some("Error: Unable to establish IPMI v2 / RMCP+ session"));
    let error = mock.run("", |it| it.boot_once_from(BootDevice::Network)).unwrap_err();
    assert!(error.hint.contains("user and password"));
    assert_eq!(mock.commands.borrow().len(), 1);
}

#[test]
fn a_refused_ipmi_boot_device_restores_the_power() {
    let mock = IpmiMock::new(|_, words| words.contains("bootdev").then_some("Insufficient privilege level"));
    let error = mock.run("", |it| it.boot_once_from(BootDevice::Network)).unwrap_err();
    assert!(error.hint.contains("may control"));
    assert_eq!(*mock.boots.borrow(), ["none"]);
}

#[test]
fn a_named_cipher_suite_is_never_replaced() {
    let mock = IpmiMock::new(|cipher, _| (cipher != Some(3)).then_some("no matching cipher suite"));
    assert!(mock.run("?cipher=17", |it| it.is_on()).unwrap_err().hint.contains("cipher="));
}

/// Returns the error for a server that answers the first message of TLS with this fatal alert.
fn error_for_tls_alert(alert: u8) -> DriverError {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = Address::try_from(format!("redfish://root@{}", listener.local_addr().unwrap())).unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut head = [0; 5];
        stream.read_exact(&mut head).unwrap();
        stream.read_exact(&mut vec![0; u16::from_be_bytes([head[3], head[4]]).into()]).unwrap();
        stream.write_all(&[21, 3, 3, 0, 2, 2, alert]).unwrap();
    });
    let cancel = Cancel::default();
    let fingerprint = "00".repeat(32).parse().ok();
    let controller =
        Controller::new(&address, "secret".into(), fingerprint, &cancel, REQUEST_TIMEOUT).unwrap();
    let error = controller.is_on().unwrap_err();
    server.join().unwrap();
    error
}
