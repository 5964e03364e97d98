//! A Redfish client. Redfish represents a computer as a JSON resource with its power state, its next boot device and
//! the path of its reset action.
//!
//! Each request carries the password, so no session is left open. A controller supports only a few sessions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_cloud::{Call, Http, Request, Response};
use machine_core::driver::DriverError;
use serde_json::{Value, json};

use super::boot_override::{self, Patch, Resource};
use super::refusal::{self, Attempt, Refusal, Verdict, first_accepted};
use super::{Action, Address, BootDevice, Protocol};

const SYSTEMS: &str = "/redfish/v1/Systems";
const PRECONDITION_FAILED: u16 = 412;

pub(super) struct Redfish<'a> {
    address: &'a Address,
    authorization: String,
    http: Http,
}

impl<'a> Redfish<'a> {
    pub(super) fn new(address: &'a Address, password: &str, http: Http) -> Self {
        let authorization = format!("Basic {}", STANDARD.encode(format!("{}:{password}", address.user)));
        Self { address, authorization, http }
    }

    /// Reads the computer's resource.
    fn system(&self, call: &Call<'_>) -> Attempt<Resource> {
        match self.address.system.as_str() {
            "" => self.get(call, &only_system(&self.get(call, SYSTEMS)?.body, self.address)?),
            path => self.get(call, path),
        }
    }

    /// Reads the resource that holds the computer's future settings, if it has one.
    fn settings(&self, call: &Call<'_>, system: &Value) -> Attempt<Option<Resource>> {
        let link = &system["@Redfish.Settings"]["SettingsObject"]["@odata.id"];
        match link.as_str().map(|path| self.get(call, path)).transpose() {
            Err(refusal) if refusal.verdict == Verdict::NotHere(()) => Ok(None),
            result => result,
        }
    }

    fn get(&self, call: &Call<'_>, path: &str) -> Attempt<Resource> {
        let response = accepted(self.send(call, "GET", path, None, "")?)?;
        Ok(Resource {
            path: path.to_owned(),
            body: response.json()?,
            etag: response.etag().map(str::to_owned),
        })
    }

    fn patch(&self, call: &Call<'_>, patch: &Patch) -> Attempt<()> {
        let body = patch.body.to_string();
        let response = first_accepted(boot_override::preconditions(patch.etag.as_deref()), |etag| {
            let response = self.send(call, "PATCH", &patch.path, etag, &body)?;
            if response.status == PRECONDITION_FAILED { accepted(response) } else { Ok(response) }
        })?;
        accepted(response).map(drop)
    }

    /// Sends a request, and returns its response whatever the status is.
    fn send(
        &self,
        call: &Call<'_>,
        method: &str,
        path: &str,
        etag: Option<&str>,
        body: &str,
    ) -> Attempt<Response> {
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
        let response = self.http.send(call, &request)?;
        match response.status {
            // Some controllers insist on a final slash.
            301 | 308 if !path.ends_with('/') => self.send(call, method, &format!("{path}/"), etag, body),
            _ => Ok(response),
        }
    }

    fn boot_target(&self, system: &Value, device: BootDevice) -> Result<&'static str, DriverError> {
        boot_override::target(system, device).map_err(|allowed| {
            DriverError::failed(format!("{} cannot boot from {device}", self.address))
                .evidence(vec![format!("it offers {}", allowed.join(", "))])
                .hint("turn that device on in the firmware, or boot the installer yourself and run the command again")
        })
    }

    fn lacks(&self, what: &str) -> DriverError {
        DriverError::failed(format!("{} has no {what}", self.address))
            .hint(format!("its path must be that of a computer, below {SYSTEMS}"))
    }
}

impl Protocol for Redfish<'_> {
    fn is_on(&self, call: &Call<'_>) -> Attempt<bool> {
        Ok(self.system(call)?.body["PowerState"].as_str().ok_or_else(|| self.lacks("power state"))? != "Off")
    }

    fn request(&self, call: &Call<'_>, action: Action) -> Attempt<()> {
        let system = self.system(call)?;
        let reset = &system.body["Actions"]["#ComputerSystem.Reset"];
        let target = reset["target"].as_str().ok_or_else(|| self.lacks("reset action"))?;
        first_accepted(reset_types(action, reset), |word| {
            accepted(self.send(call, "POST", target, None, &json!({ "ResetType": word }).to_string())?)
                .map(drop)
        })
    }

    fn check_boot_device(&self, call: &Call<'_>, device: BootDevice) -> Attempt<()> {
        self.boot_target(&self.system(call)?.body, device)?;
        Ok(())
    }

    fn set_next_boot(&self, call: &Call<'_>, device: BootDevice) -> Attempt<()> {
        let system = self.system(call)?;
        let target = self.boot_target(&system.body, device)?;
        let settings = self.settings(call, &system.body)?;
        first_accepted(boot_override::forms(&system, settings.as_ref(), target), |form| {
            form.iter().try_for_each(|patch| self.patch(call, patch))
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

/// Returns the values of `ResetType` to try for an action: those that the controller lists, or all if it lists none of
/// them.
fn reset_types(action: Action, reset: &Value) -> Vec<&'static str> {
    let words: &[&str] = match action {
        Action::On => &["On", "ForceOn"],
        Action::Off => &["ForceOff"],
        Action::Shutdown => &["GracefulShutdown", "PushPowerButton"],
    };
    let allowed = reset["ResetType@Redfish.AllowableValues"].as_array().map_or(&[][..], Vec::as_slice);
    let listed: Vec<_> = words.iter().copied().filter(|word| allowed.iter().any(|it| it == word)).collect();
    if listed.is_empty() { words.to_vec() } else { listed }
}

/// Passes a successful response through, and sorts any other.
fn accepted(response: Response) -> Attempt<Response> {
    if response.is_success() {
        return Ok(response);
    }
    let message = response.describe(&format!("{} ({})", reason(&response), response.status));
    Err(Refusal::new(DriverError::failed(message), refusal::of_redfish(&response)))
}

/// The most specific message of an error response.
fn reason(response: &Response) -> String {
    let body: Value = response.json().unwrap_or_default();
    let error = &body["error"];
    let detail = &error["@Message.ExtendedInfo"][0];
    // An iLO sends only the message's id.
    let texts = [&detail["Message"], &detail["MessageId"], &error["message"]];
    texts.into_iter().find_map(Value::as_str).unwrap_or(&response.reason).to_owned()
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
        assert_eq!(reset_types(Action::Shutdown, &reset), ["PushPowerButton"]);
        assert_eq!(reset_types(Action::Shutdown, &Value::Null), ["GracefulShutdown", "PushPowerButton"]);
    }
}
