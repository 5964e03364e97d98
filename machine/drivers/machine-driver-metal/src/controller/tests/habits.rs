//! The table of makers' habits. Each row is a test, whose comment has the habit and its public source. No row was
//! recorded from a real controller.
//!
//! The sources are in openstack/sushy, openstack/ironic, bmc-toolbox/bmclib, ansible-collections/community.general
//! and dell/iDRAC-Redfish-Scripting.

use serde_json::{Value, json};

use super::error_for_tls_alert;
use super::ipmi::IpmiMock;
use super::redfish::{Answer, Computer, ENABLED, MODE, RedfishMock, Request, SYSTEM, TARGET, refuse};
use crate::controller::BootDevice::{self, Cd, Disk, Network};

const SETTINGS: &str = "/redfish/v1/Systems/1/Settings";
const IDRAC: &str = "/redfish/v1/Managers/iDRAC.Embedded.1";

macro_rules! habits {
    ($($(#[doc = $source:literal])+ $name:ident => $check:expr;)+) => {
        $($(#[doc = $source])+ #[test] fn $name() { $check; })+
    };
}

habits! {
    /// A controller without habits.
    standard => boots(json!({}), Network, "Pxe", |_, _| None);

    /// An iDRAC10 takes `Boot` only at its settings resource (community.general issue 11297).
    idrac10_has_a_settings_resource => boots(with_settings(), Network, "Pxe", |computer, request| {
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", SETTINGS) => Some((200, json!({ "Boot": { TARGET: "None", ENABLED: "Disabled" } }))),
            ("PATCH", SETTINGS) => Some(computer.change(&request.body)),
            ("PATCH", _) => Some(refuse(400, "Base.1.18.PropertyNotWritable")),
            _ => None,
        }
    });

    /// A settings resource may have only a part of the override (sushy, `set_system_boot_options`).
    the_override_is_split => boots(with_settings(), Network, "Pxe", |computer, request| {
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", SETTINGS) => Some((200, json!({ "Boot": { TARGET: "None" } }))),
            ("PATCH", SETTINGS) if !sets(request, ENABLED) => Some(computer.change(&request.body)),
            ("PATCH", SYSTEM) if !sets(request, TARGET) => None,
            ("PATCH", _) => Some(refuse(400, "Base.1.8.PropertyNotWritable")),
            _ => None,
        }
    });

    /// A settings resource may have none of the override (sushy, `set_system_boot_options`).
    the_settings_are_for_other_things => boots(with_settings(), Network, "Pxe", |_, request| {
        (request.path == SETTINGS).then(|| (200, json!({ "Boot": { "BootOrder": [] } })))
    });

    /// A change needs the ETag as it was sent (sushy, `_etag_handler`).
    the_weak_etag_is_required => boots(json!({}), Network, "Pxe", requires_etag(Some("W/\"7f\"")));

    /// A weak ETag is accepted only in its strong form (sushy, `_etag_handler`).
    the_strong_etag_is_required => boots(json!({}), Network, "Pxe", requires_etag(Some("\"7f\"")));

    /// No ETag is accepted (bmclib, `WithEtagMatchDisabled`).
    every_etag_is_refused => boots(json!({}), Network, "Pxe", requires_etag(None));

    /// An iDRAC10 refuses power-on for some seconds after power-off (Ironic, `_set_power_state`).
    idrac10_settles_after_power_off =>
        boots(json!({}), Network, "Pxe", busy_while_off("POST", 409, "Base.1.18.ActionParameterValueConflict"));

    /// An iLO refuses the override during the self-test (Ironic, `_is_during_post_error`).
    ilo_is_in_its_self_test =>
        boots(json!({}), Network, "Pxe", busy_while_off("PATCH", 400, "iLO.2.15.UnableToModifyDuringSystemPOST"));

    /// An iLO is not ready after the previous operation (sushy, `check_retry_on_exception`).
    ilo_is_not_ready =>
        boots(json!({}), Network, "Pxe", busy_while_off("POST", 400, "iLO.2.15.InvalidOperationForSystemState"));

    /// An iDRAC is not ready after the previous operation (sushy, `check_retry_on_exception`).
    idrac_is_not_ready => boots(json!({}), Network, "Pxe", busy_while_off("PATCH", 400, "IDRAC.2.8.SYS518"));

    /// A read fails with a server error (sushy, `Connector._op`).
    a_read_fails => boots(json!({}), Network, "Pxe", busy_while_off("GET", 500, "Base.1.8.InternalError"));

    /// The power request is refused because the state has been reached (Ironic, `RedfishPower.set_power_state`).
    the_state_is_reached_but_refused => boots(json!({}), Network, "Pxe", |computer, request| {
        (request.method == "POST").then(|| {
            computer.answer(request);
            refuse(409, "Base.1.8.NoOperation")
        })
    });

    /// AMI's and ASRock Rack's firmware need the mode too (Ironic, `VENDORS_REQUIRING_FULL_BOOT_REQUEST`).
    ami_needs_the_present_mode => boots(json!({}), Network, "Pxe", |_, request| {
        let lacks_mode = sets(request, TARGET) && request.body["Boot"][MODE] != "Legacy";
        lacks_mode.then(|| refuse(400, "Base.1.5.PropertyMissing"))
    });

    /// Some of HPE's refuse the mode (community.general issue 3509; bmclib, `SystemBootDeviceSet`).
    hpe_refuses_the_mode => boots(json!({}), Network, "Pxe", |_, request| {
        sets(request, MODE).then(|| refuse(400, "iLO.2.14.PropertyNotWritableOrUnknown"))
    });

    /// Some refuse `BootSourceOverrideEnabled` if its value does not change (Ironic, `_set_boot_device`).
    an_unchanged_value_is_refused => boots(json!({ "Boot": { ENABLED: "Once" } }), Network, "Pxe", |_, request| {
        sets(request, ENABLED).then(|| refuse(400, "Base.1.8.GeneralError"))
    });

    /// A Supermicro needs that value even if it does not change (Ironic, `_set_boot_device`).
    supermicro_needs_an_unchanged_value =>
        boots(json!({ "Boot": { ENABLED: "Once" } }), Network, "Pxe", |computer, request| {
            if request.method == "PATCH" {
                computer.change(&json!({ "Boot": { ENABLED: "Disabled" } }));
            }
            None
        });

    /// The virtual drive of a Supermicro X11 or X12 is `UsbCd` (sushy, `set_system_boot_options`).
    supermicro_has_a_usb_cd => boots(supermicro("SYS-1029U-TRT"), Cd, "UsbCd", |_, _| None);

    /// That of the ARS-111GL-NHR is `Cd`, although it lists both (sushy, `_supermicro_models_cd_vmedia`).
    one_supermicro_has_a_plain_cd => boots(supermicro("ARS-111GL-NHR"), Cd, "Cd", |_, _| None);

    /// On an iDRAC9, only an attribute selects the virtual drive (iDRAC-Redfish-Scripting issue 90).
    idrac9_has_a_virtual_cd => boots(dell(), Cd, "VCD-DVD", dell_attributes("Attributes"));

    /// An iDRAC10 has its attributes below `Oem` (karmab/kcli, `_set_iso_once_dell_idrac_attributes`).
    idrac10_has_a_virtual_cd =>
        boots(dell(), Cd, "VCD-DVD", dell_attributes("Oem/Dell/DellAttributes/iDRAC.Embedded.1"));

    /// An iDRAC8 lacks that attribute, which leaves the physical drive (iDRAC-Redfish-Scripting issue 90).
    idrac8_has_only_a_physical_cd => boots(dell(), Cd, "Cd", |_, _| None);

    /// H3C's HDM has only RSA key exchange, and ends the handshake (mrlhansen/idrac_exporter issue 204).
    h3c_has_old_tls => assert!(error_for_tls_alert(40).hint.contains("TLS is too old"));

    /// A server without TLS 1.2 sends the alert `protocol_version` (RFC 5246, appendix E.1).
    tls_1_2_is_missing => assert!(error_for_tls_alert(70).hint.contains("TLS is too old"));

    /// Five failures of IPMI pass (Ironic, `IPMITOOL_RETRYABLE_FAILURES`).
    ipmi_is_busy => for message in [
        "Error in open session response message : insufficient resources for session",
        "Set Chassis Power Control to Up/On failed: Node busy",
        "Set Chassis Power Control to Up/On failed: Timeout",
        "Set Chassis Power Control to Up/On failed: Out of space",
        "Set Chassis Power Control to Up/On failed: BMC initialization in progress",
    ] {
        let mut seen = Vec::new();
        ipmi_boots(move |_, words| {
            let is_new = !seen.contains(&words.to_owned());
            seen.push(words.to_owned());
            is_new.then_some(message)
        });
    };

    /// ipmitool's choice of cipher suite is refused (Ironic, `check_cipher_suite_errors`).
    ipmi_has_one_cipher_suite => for (suite, message) in [
        (3, "Error in open session response message : no matching cipher suite"),
        (17, "Error in open session response message : invalid role"),
    ] {
        ipmi_boots(move |cipher, _| (cipher != Some(suite)).then_some(message));
    };

    /// The boot device is forgotten after a minute, unless that timer is off (Ironic, `set_boot_device`).
    ipmi_forgets_the_boot_device => {
        let commands = ipmi_boots(|_, _| None).commands.take();
        let position = |start| commands.iter().position(|words| words.starts_with(start)).unwrap();
        assert!(position("raw 0x00 0x08 0x03 0x08") < position("chassis bootdev"));
    };

    /// Some controllers cannot turn that timer off (Ironic's option `disable_boot_timeout`).
    ipmi_has_no_timer =>
        ipmi_boots(|_, words| words.starts_with("raw").then_some("Unable to send RAW command: Invalid command"));

    /// In UEFI mode, a Supermicro's disk is device 0x24 (Ironic, `_vendor_aware_boot_device_map`).
    supermicro_has_its_own_disk_code => for (manufacturer, query, device) in [
        (10876, "", "0xa0 0x24 0x00 0x00 0x00"),
        (47488, "", "0xa0 0x24 0x00 0x00 0x00"),
        (10876, "?boot=bios", "disk"),
        (674, "", "disk options=efiboot"),
    ] {
        let mut mock = IpmiMock::new(|_, _| None);
        mock.manufacturer = manufacturer;
        mock.run(query, |it| it.set_next_boot(Disk)).unwrap();
        assert_eq!(mock.device.take(), device);
    };
}

/// Checks that a computer that is on is restarted exactly once, from `target`.
fn boots(
    properties: Value,
    device: BootDevice,
    target: &str,
    habit: impl FnMut(&mut Computer, &Request) -> Option<Answer> + Send + 'static,
) {
    let mock = RedfishMock::start(properties, habit);
    mock.run(|it| it.boot_once_from(device)).unwrap();
    assert_eq!(mock.computer().boots, [target]);
}

fn ipmi_boots(habit: impl FnMut(Option<u8>, &str) -> Option<&'static str> + 'static) -> IpmiMock {
    let mock = IpmiMock::new(habit);
    mock.run("", |it| it.boot_once_from(Network)).unwrap();
    assert_eq!(*mock.boots.borrow(), ["pxe options=efiboot"]);
    mock
}

fn sets(request: &Request, property: &str) -> bool {
    request.body["Boot"].get(property).is_some()
}

fn requires_etag(etag: Option<&'static str>) -> impl FnMut(&mut Computer, &Request) -> Option<Answer> {
    move |_, request| {
        let is_refused = request.method == "PATCH" && request.if_match.as_deref() != etag;
        is_refused.then(|| refuse(412, "Base.1.8.PreconditionFailed"))
    }
}

/// Refuses more requests after power-off than any request has forms.
fn busy_while_off(
    method: &'static str,
    status: u16,
    id: &'static str,
) -> impl FnMut(&mut Computer, &Request) -> Option<Answer> {
    let mut refusals = 0..4;
    move |computer, request| {
        if request.method != method || computer.system["PowerState"] != "Off" {
            return None;
        }
        refusals.next().map(|_| refuse(status, id))
    }
}

fn with_settings() -> Value {
    json!({ "@Redfish.Settings": { "SettingsObject": { "@odata.id": SETTINGS } } })
}

fn supermicro(model: &str) -> Value {
    let boot = json!({ "BootSourceOverrideTarget@Redfish.AllowableValues": ["Pxe", "Cd", "UsbCd"] });
    json!({ "Manufacturer": "Supermicro", "Model": model, "Boot": boot })
}

fn dell() -> Value {
    json!({ "Manufacturer": "Dell Inc.", "Links": { "ManagedBy": [{ "@odata.id": IDRAC }] } })
}

fn dell_attributes(place: &'static str) -> impl FnMut(&mut Computer, &Request) -> Option<Answer> {
    move |computer, request| {
        let attributes = &request.body["Attributes"];
        let is_once = attributes["ServerBoot.1.BootOnce"] == "Enabled";
        let boot = json!({ "Boot": { TARGET: attributes["ServerBoot.1.FirstBootDevice"], ENABLED: "Once" } });
        (request.path == format!("{IDRAC}/{place}") && is_once).then(|| computer.change(&boot))
    }
}
