//! The JSON Schema of the cluster file. It uses draft 7, which all editors support.

use clap::Arg;
use serde_json::{Value, json};

use super::{Host, RESOLVE_MODES, ROLES, UNIT_STATES, USER_ROLES, flags};

/// Returns the JSON schema of a cluster file, including the options of `drivers`. If a machine entry uses any other
/// driver, the schema allows any key in that entry.
pub fn schema(host: &dyn Host, drivers: &[&str]) -> Result<Value, String> {
    let name = json!({ "type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9.-]{0,62}$" });
    let text = json!({ "type": "string" });
    let release =
        json!({ "description": "Host image: a version, an id, a directory, or `current`", "type": "string" });
    let common = json!({
        "names": { "description": "Names of the machines", "type": "array", "items": name, "uniqueItems": true },
        "driver": { "description": "What creates the machines", "type": "string", "examples": drivers },
        "role": { "enum": ROLES, "default": ROLES[0] },
        "labels": {
            "description": "Labels of the swarm nodes",
            "type": "object",
            "additionalProperties": { "type": ["string", "number", "boolean"] },
        },
        "release": release,
    });
    let mut with_options = common.clone();
    for driver in drivers {
        with_options = with_flags(with_options, &host.machine_flags(driver)?);
    }
    let files = json!({ "type": ["string", "array"], "items": text, "minItems": 1 });
    let stack = json!({
        "files": files,
        "resolve-image": { "enum": RESOLVE_MODES, "default": RESOLVE_MODES[0] },
        "with-registry-auth": { "type": "boolean" },
    });
    let unit = json!({ "file": text, "state": { "enum": UNIT_STATES, "default": UNIT_STATES[0] } });
    let user = json!({
        "role": { "enum": USER_ROLES },
        "ci": { "type": "boolean" },
        "namespace": text,
        "stacks": files,
        "ports": { "type": ["string", "integer", "array"], "items": { "type": ["string", "integer"] }, "minItems": 1 },
        "use": files,
    });
    let properties = json!({
        "name": name,
        "release": release,
        "machines": {
            "type": "array",
            "minItems": 1,
            "items": {
                "type": "object",
                "required": ["names", "driver"],
                "if": { "properties": { "driver": { "enum": drivers } } },
                "then": mapping(&with_options, &[]),
                "else": { "properties": common },
            },
        },
        "kubernetes": {
            "anyOf": [{ "const": true }, mapping(&with_flags(json!({}), &host.kubernetes_flags()), &[])],
        },
        "backups": mapping(&with_flags(json!({}), &host.backup_flags()), &[]),
        "users": {
            "description": "Roles, by the name of their user",
            "type": "object",
            "additionalProperties": { "anyOf": [user["role"], mapping(&user, &["role"])] },
        },
        "addresses": {
            "description": "Floating addresses",
            "type": "array",
            "items": { "type": "string", "format": "ipv4" },
        },
        "ports": {
            "description": "Ports that the cloud's firewall opens to every address, as PORT[-PORT][/udp]",
            "type": "array",
            "items": { "type": ["string", "integer"] },
        },
        "stacks": {
            "description": "Compose files, by the name of their stack",
            "type": "object",
            "additionalProperties": { "anyOf": [files, mapping(&stack, &["files"])] },
        },
        "units": {
            "description": "Unit files",
            "type": "array",
            "items": { "anyOf": [text, mapping(&unit, &["file"])] },
        },
    });
    let mut schema = mapping(&properties, &["name", "machines"]);
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = "A cluster for `rmachine apply`".into();
    schema["definitions"] = json!({
        "reference": {
            "oneOf": [mapping(&json!({ "env": text }), &["env"]), mapping(&json!({ "file": text }), &["file"])],
        },
        "value": { "anyOf": [{ "type": ["string", "number"] }, definition("reference")] },
        "values": { "anyOf": [definition("value"), { "type": "array", "items": definition("value") }] },
    });
    // The order must not depend on the features of serde_json that a build has.
    schema.sort_all_objects();
    Ok(schema)
}

fn mapping(properties: &Value, required: &[&str]) -> Value {
    json!({
        "type": "object",
        "properties": properties,
        "required": required,
        "patternProperties": { "^x-": true },
        "additionalProperties": false,
    })
}

fn definition(name: &str) -> Value {
    json!({ "$ref": format!("#/definitions/{name}") })
}

fn with_flags(mut properties: Value, flags: &[Arg]) -> Value {
    for flag in flags {
        let choices = flags::choices(flag);
        let mut property = if flags::is_switch(flag) {
            json!({ "type": "boolean" })
        } else if flags::is_secret(flag) {
            definition("reference")
        } else if flags::is_list(flag) {
            definition("values")
        } else if choices.is_empty() {
            definition("value")
        } else {
            json!({ "anyOf": [{ "enum": choices }, definition("reference")] })
        };
        if let Some(help) = flag.get_help() {
            property["description"] = help.to_string().into();
        }
        properties[flags::key(flag)] = property;
    }
    properties
}
