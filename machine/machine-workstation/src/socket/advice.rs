//! Adds hints and warnings to the engine's responses. The engine cannot give this advice, because it does not know that
//! it runs in a machine on a workstation.

use serde_json::Value;

use super::server::Server;
use super::shares::Prepared;
use super::{published, warnings};

/// A part of dockerd's error for too many CPUs. The Docker API identifies this error only by its text.
const TOO_MANY_CPUS: &str = "CPUs available";

#[derive(Default)]
pub(super) struct Advice {
    /// The warnings for a container that was created. Clients print them.
    pub(super) warnings: Vec<String>,
    /// A text to look for in the engine's error message, and the hint to add if the message contains that text.
    pub(super) hint: Option<(&'static str, String)>,
}

impl Advice {
    /// Returns the advice for `POST /containers/create`.
    pub(super) fn for_create(server: &Server, prepared: Prepared) -> Self {
        let request: Value = serde_json::from_slice(&prepared.body).unwrap_or_default();
        let cpus = request["HostConfig"]["NanoCpus"].as_u64().unwrap_or_default().div_ceil(1_000_000_000);
        let more =
            format!("give the machine more with `rmachine set {} --cpus {cpus} --restart`", server.name);
        let devices = warnings::of_devices(&request["HostConfig"]);
        Self {
            warnings: [published::warnings(server, &request), prepared.warnings, devices].concat(),
            hint: (cpus > 1).then_some((TOO_MANY_CPUS, more)),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.warnings.is_empty() && self.hint.is_none()
    }

    pub(super) fn add_to(&self, body: Vec<u8>) -> Vec<u8> {
        let Ok(mut response @ Value::Object(_)) = serde_json::from_slice(&body) else { return body };
        match (response["message"].as_str(), &self.hint) {
            (Some(message), Some((sign, hint))) if message.contains(sign) => {
                response["message"] = format!("{message}; {hint}").into();
            }
            (Some(_), _) => return body,
            (None, _) => {
                let own = response["Warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
                response["Warnings"] = own.chain(self.warnings.iter().map(String::as_str)).collect();
            }
        }
        format!("{response}\n").into_bytes()
    }
}

#[test]
fn warnings_go_to_a_success_and_a_hint_to_its_error() {
    let advice = Advice { warnings: vec!["b".into()], hint: Some(("few", "add some".into())) };
    for (body, expected) in [
        (r#"{"Id":"1","Warnings":["a"]}"#, r#"{"Id":"1","Warnings":["a","b"]}"#),
        (r#"{"Id":"1","Warnings":null}"#, r#"{"Id":"1","Warnings":["b"]}"#),
        (r#"{"message":"too few"}"#, r#"{"message":"too few; add some"}"#),
        (r#"{"message":"No such image"}"#, r#"{"message":"No such image"}"#),
        ("plain text", "plain text"),
    ] {
        assert_eq!(String::from_utf8(advice.add_to(body.into())).unwrap().trim_end(), expected);
    }
}
