//! Converts the values of a flag to a setting. The error messages are dockerd's.

use serde_json::{Map, Value};

use crate::table::{Kind, Opt};
use crate::{config, values};

/// Converts a flag's values, in command line order, to the equivalent value in daemon.json.
///
/// # Errors
/// Fails if a value is not valid for the option's kind.
pub fn read(option: &Opt, values: &[&str]) -> Result<Value, String> {
    let last = values.last().copied().unwrap_or_default();
    match option.kind {
        Kind::Text => {
            check_item(option, last).map_err(|problem| bad(option, last, &problem))?;
            Ok(last.into())
        }
        Kind::List => {
            for value in values {
                check_item(option, value).map_err(|problem| bad(option, value, &problem))?;
            }
            Ok(values.into())
        }
        Kind::Bool => match last {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true.into()),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false.into()),
            _ => Err(bad(option, last, &format!("strconv.ParseBool: parsing {last:?}: invalid syntax"))),
        },
        Kind::Number => last
            .parse::<i64>()
            .map(Into::into)
            .map_err(|_| bad(option, last, &format!("strconv.ParseInt: parsing {last:?}: invalid syntax"))),
        Kind::Map => Ok(Value::Object(values.iter().map(|text| pair(text)).collect())),
        Kind::Nested => {
            let mut outer = Map::new();
            for text in values {
                let wrong = || bad(option, text, "it is written name=key=value");
                let (name, rest) = text.split_once('=').ok_or_else(wrong)?;
                let (key, value) = rest.split_once('=').ok_or_else(wrong)?;
                let inner = outer.entry(name).or_insert_with(|| Value::Object(Map::new()));
                inner[key] = value.into();
            }
            Ok(Value::Object(outer))
        }
    }
}

/// Splits `key=value`. Without `=`, the value is empty.
fn pair(text: &str) -> (String, Value) {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    (key.to_owned(), value.into())
}

fn check_item(option: &Opt, value: &str) -> Result<(), String> {
    match option.flag {
        "host" => config::parse_host(value).map(drop),
        "label" => values::check_label(value),
        "dns" | "ip" | "host-gateway-ip" => values::check_ip(value),
        "dns-search" => values::check_domain(value),
        "registry-mirror" => values::check_mirror(value),
        "insecure-registry" => values::check_registry(value),
        "default-ulimit" => values::parse_ulimit(value).map(drop),
        "default-address-pool" => values::parse_pool(value).map(drop),
        "default-shm-size" => values::parse_size(value).map(drop),
        _ => Ok(()),
    }
}

fn bad(option: &Opt, value: &str, problem: &str) -> String {
    let name = match option.short {
        Some(c) => format!("-{c}, --{}", option.flag),
        None => format!("--{}", option.flag),
    };
    format!("invalid argument {value:?} for {name:?} flag: {problem}")
}
