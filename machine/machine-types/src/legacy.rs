//! Converts version 3 of `config.json`, which docker-machine's last release wrote, into our record.
//!
//! In that format, a machine is always fully created, lists may be `null`, and paths are absolute. Unknown fields stay
//! in the driver's data, because they may hold a token or a key's id that is needed to remove the machine.

use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::{CONFIG_VERSION, Progress};

/// The last version that docker-machine wrote.
pub(crate) const LAST_VERSION: u64 = 3;

/// Converts a docker-machine record into our format. The machine's id is derived from `text`, the whole file, so it
/// stays the same until the record is rewritten.
pub(crate) fn upgrade(mut record: Value, text: &[u8]) -> Value {
    let id = identity(text);
    let store = record["Driver"]["StorePath"].as_str().unwrap_or_default().trim_end_matches('/').to_owned();
    let driver_name = record["DriverName"].as_str().unwrap_or_default().to_owned();
    let Some(fields) = record.as_object_mut() else { return record };
    fields.insert("ConfigVersion".into(), json!(CONFIG_VERSION));
    fields.insert("Id".into(), json!(id));
    fields.insert("Progress".into(), json!(Progress::Done));
    fields.entry("Created").or_insert_with(|| json!(""));
    if let Some(options) = fields.get_mut("HostOptions") {
        drop_nulls(options);
        if let Some(paths) = options.get_mut("AuthOptions").and_then(Value::as_object_mut) {
            paths.values_mut().for_each(|path| make_relative(path, &store));
        }
        // docker-machine has a `Driver` field here, whose text is meaningless.
        if let Some(options) = options.as_object_mut() {
            options.remove("Driver");
        }
    }
    if let Some(driver) = fields.get_mut("Driver").and_then(Value::as_object_mut) {
        if let Some(path) = driver.get_mut("SSHKeyPath") {
            make_relative(path, &store);
        }
        match driver_name.as_str() {
            "digitalocean" => droplet(driver, id),
            "generic" => {
                driver.entry("EnginePort").or_insert(json!(2376));
            }
            _ => {}
        }
    }
    record
}

/// Converts the driver data of a DigitalOcean droplet: splits the tags, which docker-machine stores as one string, and
/// adds the machine id, which docker-machine does not store.
fn droplet(driver: &mut Map<String, Value>, id: Uuid) {
    let tags = driver.get("Tags").and_then(Value::as_str).unwrap_or_default();
    let tags: Vec<&str> = tags.split(',').map(str::trim).filter(|tag| !tag.is_empty()).collect();
    let tags = json!(tags);
    driver.insert("Tags".into(), tags);
    driver.insert("Id".into(), json!(id));
    driver.entry("Monitoring").or_insert(json!(false));
}

fn make_relative(path: &mut Value, store: &str) {
    let inside = path.as_str().and_then(|path| path.strip_prefix(store)?.strip_prefix('/'));
    if let (false, Some(inside)) = (store.is_empty(), inside) {
        *path = json!(inside);
    }
}

/// Removes `null` values, which mean "empty" in Go's JSON.
fn drop_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(drop_nulls);
    }
}

/// Derives a custom UUID (RFC 9562, version 8) from the file's FNV-1a hash.
fn identity(text: &[u8]) -> Uuid {
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let hash = text.iter().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d_u128, |hash, byte| {
        (hash ^ u128::from(*byte)).wrapping_mul(PRIME)
    });
    uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;

    const DROPLET: &str = r#"{
        "ConfigVersion": 3,
        "Driver": {
            "IPAddress": "192.0.2.7", "MachineName": "old", "SSHUser": "root", "SSHPort": 22,
            "SSHKeyPath": "/home/ada/.docker/machine/machines/old/id_rsa",
            "StorePath": "/home/ada/.docker/machine", "SwarmMaster": false, "SwarmHost": "", "SwarmDiscovery": "",
            "AccessToken": "secret", "DropletID": 1234, "DropletName": "", "Image": "ubuntu-16-04-x64",
            "Region": "nyc3", "SSHKeyID": 99, "SSHKeyFingerprint": "", "Size": "s-1vcpu-1gb", "IPv6": false,
            "Backups": false, "PrivateNetworking": false, "UserDataFile": "", "Tags": "a, b"
        },
        "DriverName": "digitalocean",
        "HostOptions": {
            "Driver": "", "Memory": 0, "Disk": 0,
            "EngineOptions": {"ArbitraryFlags": [], "Dns": null, "Env": null, "Labels": ["x=y"], "TlsVerify": true},
            "SwarmOptions": {"IsSwarm": false, "ArbitraryFlags": null},
            "AuthOptions": {
                "CertDir": "/home/ada/.docker/machine/certs", "CaCertPath": "/elsewhere/ca.pem",
                "StorePath": "/home/ada/.docker/machine/machines/old", "ServerCertSANs": null
            }
        },
        "Name": "old"
    }"#;

    #[test]
    fn a_droplet_of_docker_machines_keeps_all_that_removing_it_needs() {
        let record = Record::from_json(DROPLET.as_bytes()).expect("a record");
        assert!(record.is_complete() && record.config_version == CONFIG_VERSION);
        assert_eq!(record.host_options.engine_options.labels, ["x=y"]);
        let paths = &record.host_options.auth_options;
        assert_eq!(
            (&*paths.cert_dir, &*paths.ca_cert_path, &*paths.store_path),
            ("certs", "/elsewhere/ca.pem", "machines/old")
        );
        let driver = &record.driver;
        assert_eq!((&driver["DropletID"], &driver["SSHKeyID"]), (&json!(1234), &json!(99)));
        assert_eq!((&driver["Tags"], &driver["AccessToken"]), (&json!(["a", "b"]), &json!("secret")));
        assert_eq!(driver["SSHKeyPath"], "machines/old/id_rsa");
    }

    #[test]
    fn an_identity_is_stable_and_each_machines_own() {
        let id = |text: &str| Record::from_json(text.as_bytes()).expect("a record").id;
        assert_eq!(id(DROPLET), id(DROPLET));
        assert_ne!(id(DROPLET), id(&DROPLET.replace("192.0.2.7", "192.0.2.8")));
    }
}
