//! A Redfish client. Redfish represents a computer as a JSON resource with its power state, its next boot device and
//! the path of its reset action.
//!
//! Each request carries the password, so no session is left open. A controller supports only a few sessions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_cloud::{ApiError, ApiResult, Call, Fingerprint, Http, Request, Response};
use machine_core::driver::DriverError;
use serde_json::{Value, json};

use super::{Action, Address, BootDevice, Protocol};

const SYSTEMS: &str = "/redfish/v1/Systems";

pub(super) struct Redfish<'a> {
    address: &'a Address,
    authorization: String,
    http: Http,
    call: Call<'a>,
}

/// The resource of a computer.
struct System {
    path: String,
    body: Value,
    /// The resource's version. Some controllers accept a change only if it names this version.
    etag: Option<String>,
}

impl<'a> Redfish<'a> {
    pub(super) fn new(
        address: &'a Address,
        password: &str,
        fingerprint: Option<Fingerprint>,
        call: Call<'a>,
    ) -> Result<Self, DriverError> {
        let http = Http::new("Redfish", &format!("https://{}:{}", address.host, address.port), fingerprint)?;
        let authorization = format!("Basic {}", STANDARD.encode(format!("{}:{password}", address.user)));
        Ok(Self { address, authorization, http, call })
    }

    fn system(&self) -> ApiResult<System> {
        let path = match self.address.system.as_str() {
            "" => only_system(&self.send("GET", SYSTEMS, None, "")?.json()?, self.address)?,
            path => path.to_owned(),
        };
        let response = self.send("GET", &path, None, "")?;
        Ok(System { path, body: response.json()?, etag: response.etag().map(str::to_owned) })
    }

    fn send(&self, method: &str, path: &str, etag: Option<&str>, body: &str) -> ApiResult<Response> {
        // A path without a leading slash could change the host to which the password is sent.
        if !path.starts_with('/') {
            return Err(
                DriverError::failed(format!("{} returned the invalid path {path:?}", self.address)).into()
            );
        }
        let mut headers = vec![
            ("authorization", self.authorization.clone()),
            ("accept", "application/json".to_owned()),
            ("odata-version", "4.0".to_owned()),
        ];
        if !body.is_empty() {
            headers.push(("content-type", "application/json".to_owned()));
        }
        headers.extend(etag.map(|etag| ("if-match", etag.to_owned())));
        let operation = &format!("{method} {}{path}", self.address.host);
        let request = Request { operation, method, path, headers: &headers, body: body.as_bytes() };
        let response = self.http.send(&self.call, &request)?;
        match response.status {
            200..=299 => Ok(response),
            // Some controllers insist on a final slash.
            301 | 308 if !path.ends_with('/') => self.send(method, &format!("{path}/"), etag, body),
            401 | 403 => Err(response.error(&reason(&response), "check the controller's user and password")),
            _ => Err(response.error(&reason(&response), "")),
        }
    }

    /// Reads the computer's resource and passes it to `work`. Retries while the controller is busy.
    fn with_system<T>(&self, work: impl Fn(System) -> ApiResult<T>) -> Result<T, DriverError> {
        self.call.retry(|| work(self.system()?)).map_err(|error| match error {
            ApiError::Fatal(error) => error,
            other => DriverError::from(other).hint("check the controller's address and its network cable"),
        })
    }

    fn lacks(&self, what: &str) -> ApiError {
        DriverError::failed(format!("{} has no {what}", self.address))
            .hint(format!("its path must be that of a computer, below {SYSTEMS}"))
            .into()
    }
}

impl Protocol for Redfish<'_> {
    fn is_on(&self) -> Result<bool, DriverError> {
        self.with_system(|system| {
            Ok(system.body["PowerState"].as_str().ok_or_else(|| self.lacks("power state"))? != "Off")
        })
    }

    fn request(&self, action: Action) -> Result<(), DriverError> {
        self.with_system(|system| {
            let reset = &system.body["Actions"]["#ComputerSystem.Reset"];
            let target = reset["target"].as_str().ok_or_else(|| self.lacks("reset action"))?;
            let body = json!({ "ResetType": reset_type(action, reset) });
            self.send("POST", target, None, &body.to_string()).map(drop)
        })
    }

    fn set_next_boot(&self, device: BootDevice) -> Result<(), DriverError> {
        let target = match device {
            BootDevice::Network => "Pxe",
            BootDevice::Cd => "Cd",
            BootDevice::Disk => "Hdd",
        };
        let body =
            json!({ "Boot": { "BootSourceOverrideEnabled": "Once", "BootSourceOverrideTarget": target } });
        self.with_system(|system| {
            self.send("PATCH", &system.path, system.etag.as_deref(), &body.to_string()).map(drop)
        })
    }
}

fn only_system(collection: &Value, address: &Address) -> Result<String, DriverError> {
    let members = collection["Members"].as_array().into_iter().flatten();
    let paths: Vec<String> =
        members.filter_map(|member| member["@odata.id"].as_str()).map(str::to_owned).collect();
    match paths.as_slice() {
        [path] => Ok(path.clone()),
        _ => Err(DriverError::check(format!("{address} manages {} computers", paths.len()))
            .evidence(paths)
            .hint("append the path of one of them to `--metal-controller`")),
    }
}

/// Returns the `ResetType` for an action. This is the usual value, unless the controller allows only an alternative
/// value.
fn reset_type(action: Action, reset: &Value) -> &'static str {
    let words: &[&str] = match action {
        Action::On => &["On", "ForceOn"],
        Action::Off => &["ForceOff"],
        Action::Shutdown => &["GracefulShutdown", "PushPowerButton"],
    };
    let allowed = reset["ResetType@Redfish.AllowableValues"].as_array().map_or(&[][..], Vec::as_slice);
    words.iter().find(|word| allowed.iter().any(|it| it == *word)).unwrap_or(&words[0])
}

/// The most specific message of an error response, or an empty text.
fn reason(response: &Response) -> String {
    let body: Value = response.json().unwrap_or_default();
    let detail = body["error"]["@Message.ExtendedInfo"][0]["Message"].as_str();
    detail.or(body["error"]["message"].as_str()).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_several_computers_is_never_guessed() {
        let address = Address::try_from("redfish://root@chassis".to_owned()).unwrap();
        let collection = json!({ "Members": [{ "@odata.id": "/1" }, { "@odata.id": "/2" }] });
        assert_eq!(only_system(&collection, &address).unwrap_err().evidence, ["/1", "/2"]);
    }

    #[test]
    fn a_controller_gets_a_word_that_it_lists() {
        let reset = json!({ "ResetType@Redfish.AllowableValues": ["On", "ForceOff", "PushPowerButton"] });
        assert_eq!(reset_type(Action::Shutdown, &reset), "PushPowerButton");
        assert_eq!(reset_type(Action::Shutdown, &Value::Null), "GracefulShutdown");
    }
}
