//! Converts a service in a stack file to its API spec.

use serde_json::{Value, json};

use super::{IMAGE_LABEL, NAMESPACE_LABEL, Object, Stack};
use crate::display::{capitalized, text};
use crate::spec::flags::{mode, set_replicas};
use crate::spec::{self, Lookup, PORT_ORDER, at, items, sort_by};

impl Stack {
    /// The specs of all services, in the order of their names.
    pub(crate) fn services(&self, lookup: Lookup<'_>) -> Result<Vec<Value>, String> {
        let spec = |(name, service): (&String, &Value)| {
            self.service(name, service.clone(), lookup)
                .map_err(|problem| format!("service {name}: {problem}"))
        };
        self.services.iter().map(spec).collect()
    }

    fn service(&self, name: &str, mut service: Value, lookup: Lookup<'_>) -> Result<Value, String> {
        let spec = &mut service;
        let image = text(at(spec, "C.Image"));
        if image.is_empty() {
            return Err("image is required".into());
        }
        spec["Name"] = self.scoped(name).into();
        spec["Labels"][IMAGE_LABEL] = image.into();
        for labels in ["Labels", "C.Labels"] {
            at(spec, labels)[NAMESPACE_LABEL] = self.name.as_str().into();
        }
        for section in ["C.Privileges", "T.Resources", "T.Placement"] {
            or(at(spec, section), json!({}));
        }
        for section in ["UpdateConfig", "RollbackConfig"] {
            if spec[section].is_object() {
                or(&mut spec[section]["Parallelism"], json!(1));
            }
        }
        spec["EndpointSpec"]["Mode"] = text(&spec["EndpointSpec"]["Mode"]).to_lowercase().into();
        sort_by(at(spec, "EndpointSpec.Ports"), PORT_ORDER);
        set_mode(spec)?;
        set_restart(spec)?;
        set_process(spec)?;
        *at(spec, "T.Networks") = self.attachments(name, &spec["networks"].take())?;
        for mount in at(spec, "C.Mounts").as_array_mut().into_iter().flatten() {
            self.name_volume(mount)?;
        }
        for kind in ["secret", "config"] {
            let mut references = Vec::new();
            for given in items(&spec[format!("{kind}s")].take()) {
                let source = text(&given["source"]);
                let mut file = given["File"].clone();
                or(&mut file["Name"], source.as_str().into());
                references.push(spec::reference(kind, &self.object(kind, &source)?.name, &file, lookup)?);
            }
            let field = at(spec, &format!("C.{}s", capitalized(kind)));
            *field = references.into();
            sort_by(field, &[&format!("{}Name", capitalized(kind))]);
        }
        spec::prune(spec);
        Ok(service)
    }

    fn attachments(&self, service: &str, networks: &Value) -> Result<Value, String> {
        let mut attachments = Vec::new();
        for (key, mut attachment) in attached(networks) {
            let Object { name, .. } = self.object("network", &key)?;
            if !is_predefined(&name) {
                attachment["Aliases"] = [items(&attachment["Aliases"]), &[json!(service)]].concat().into();
            }
            attachment["Target"] = name.into();
            attachments.push(attachment);
        }
        let mut attachments = Value::from(attachments);
        sort_by(&mut attachments, &["Target"]);
        Ok(attachments)
    }

    fn name_volume(&self, mount: &mut Value) -> Result<(), String> {
        let kind = text(&mount["Type"]);
        let source = text(&mount["Source"]);
        for options in ["bind", "volume", "tmpfs"] {
            if options != kind && mount[format!("{}Options", capitalized(options))].is_object() {
                return Err(format!("{options} options are incompatible with type {kind}"));
            }
        }
        if kind == "volume" && source.is_empty() {
            mount["VolumeOptions"].take();
        } else if kind == "volume" {
            let volume = self.object("volume", &source)?;
            mount["Source"] = volume.name.into();
            or(&mut mount["VolumeOptions"]["NoCopy"], json!(false));
            if let Some(spec) = volume.spec {
                mount["VolumeOptions"]["Labels"] = spec["Labels"].clone();
                mount["VolumeOptions"]["DriverConfig"] = spec["DriverConfig"].clone();
            }
        }
        Ok(())
    }
}

/// Returns the name and options of each network that a service lists, or the default network if it lists none.
pub(super) fn attached(networks: &Value) -> Vec<(String, Value)> {
    let named = networks.as_object().filter(|named| !named.is_empty());
    named.map_or_else(|| vec![("default".into(), json!({}))], |named| named.clone().into_iter().collect())
}

pub(crate) fn is_predefined(network: &str) -> bool {
    matches!(network, "bridge" | "host" | "none" | "default")
}

fn or(field: &mut Value, default: Value) {
    if field.is_null() {
        *field = default;
    }
}

fn set_mode(spec: &mut Value) -> Result<(), String> {
    spec["Mode"] = mode(&text(&spec["mode"].take()))?;
    let replicas = spec["replicas"].take();
    if replicas.is_null() {
        return Ok(());
    }
    if let Some(job) = spec["Mode"].get_mut("ReplicatedJob") {
        job["MaxConcurrent"] = replicas.clone();
    }
    set_replicas(spec, replicas)
}

/// Applies `restart` if the service has no `restart_policy`.
fn set_restart(spec: &mut Value) -> Result<(), String> {
    let restart = text(&spec["restart"].take());
    let (name, attempts) = restart.split_once(':').unwrap_or((&restart, "0"));
    let condition = match name {
        "" | "no" => return Ok(()),
        "always" | "unless-stopped" => "any",
        "on-failure" => name,
        _ => return Err(format!("unknown restart policy: {restart}")),
    };
    let attempts = spec::Scalar::Count.parse(attempts).map_err(|problem| format!("restart: {problem}"))?;
    or(at(spec, "T.RestartPolicy"), json!({ "Condition": condition, "MaxAttempts": attempts }));
    Ok(())
}

fn set_process(spec: &mut Value) -> Result<(), String> {
    let env = spec["env"].take();
    let ulimits = spec["ulimits"].take();
    let line = |(name, value): (&String, &Value)| {
        value.as_str().map_or(name.clone(), |value| format!("{name}={value}"))
    };
    *at(spec, "C.Env") = env.as_object().into_iter().flatten().map(line).collect();
    sort_by(at(spec, "C.Env"), &[]);
    let limit = |(name, limit): (&String, &Value)| json!({ "Name": name, "Soft": limit["Soft"], "Hard": limit["Hard"] });
    *at(spec, "C.Ulimits") = ulimits.as_object().into_iter().flatten().map(limit).collect();
    let [add, drop] =
        ["C.CapabilityAdd", "C.CapabilityDrop"].map(|path| items(at(spec, path)).iter().map(text).collect());
    spec::set_capabilities(spec, add, drop);
    let check = at(spec, "C.Healthcheck");
    if check["disable"].take() == true {
        if !items(&check["Test"]).is_empty() {
            return Err("healthcheck: test and disable can't be set at the same time".into());
        }
        *check = json!({ "Test": ["NONE"] });
    }
    Ok(())
}
