//! Sends requests to the Proxmox VE API, and handles its errors, tasks and uploads.

use std::collections::BTreeMap;

use machine_cloud::{
    ApiError, ApiResult, Call, Http, Request, Response, Timing, check_endpoint, credentials, form,
};
use machine_core::driver::DriverError;
use machine_driver::flags::invalid;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Proxmox;

pub(crate) struct Api<'a> {
    pub(crate) call: &'a Call<'a>,
    pub(crate) settings: &'a Proxmox,
    http: Http,
    authorization: String,
}

/// The id of a background task: `UPID:NODE:…`.
#[derive(Deserialize)]
pub(crate) struct Task(String);

#[derive(Deserialize)]
struct TaskStatus {
    exitstatus: Option<String>,
}

#[derive(Deserialize)]
struct Volume {
    volid: String,
}

impl<'a> Api<'a> {
    pub(crate) fn new(settings: &'a Proxmox, call: &'a Call<'a>) -> Result<Self, DriverError> {
        let (Some(url), Some(token)) = (&settings.url, &settings.token_id) else {
            return Err(invalid("--proxmox-url and --proxmox-token-id are required"));
        };
        check_endpoint(url)?;
        let secret = credentials::or_from_env(
            settings.token_secret.as_ref(),
            "token secret for Proxmox",
            &["PROXMOX_TOKEN_SECRET"],
        )?;
        let fingerprint =
            settings.fingerprint.as_deref().map(str::parse).transpose().map_err(DriverError::check)?;
        let endpoint = format!("{}/api2/json", url.trim_end_matches('/').trim_end_matches("/api2/json"));
        let http = Http::new("Proxmox", &endpoint, fingerprint)?;
        Ok(Self { call, settings, http, authorization: format!("PVEAPIToken={token}={secret}") })
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> ApiResult<T> {
        self.call.retry(|| self.send("GET", path, &[]))
    }

    /// Queries the guest agent of a virtual machine. `None` if the agent does not answer.
    pub(crate) fn query_agent<T: DeserializeOwned>(&self, vm: &str, command: &str) -> ApiResult<Option<T>> {
        let path = &format!("/nodes/{vm}/agent/{command}");
        let headers = &[("authorization", self.authorization.clone())];
        let request = Request { operation: &format!("GET {path}"), method: "GET", path, headers, body: &[] };
        self.call.retry(|| {
            let response = self.http.send(self.call, &request)?;
            match response.status {
                200 => response.field("data"),
                403 => Err(response.error(
                    "",
                    "for DHCP, the token needs VM.GuestAgent.Audit, or VM.Monitor on Proxmox VE 8",
                )),
                500 => Ok(None),
                _ => Err(error(path, &response)),
            }
        })
    }

    /// Sends one request.
    pub(crate) fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, String)],
    ) -> ApiResult<T> {
        self.exchange(self.call, method, path, "application/x-www-form-urlencoded", form(fields).as_bytes())
    }

    /// Sends one request and waits for the task that it starts.
    pub(crate) fn run(&self, method: &str, path: &str, fields: &[(&str, String)]) -> ApiResult<()> {
        self.finish(&self.send(method, path, fields)?)
    }

    /// The path of the storage that takes uploads.
    pub(crate) fn import_storage(&self) -> String {
        format!("/nodes/{}/storage/{}", self.settings.node, self.settings.image_storage)
    }

    /// The ids of the uploaded volumes.
    pub(crate) fn uploads(&self) -> ApiResult<Vec<String>> {
        let volumes: Vec<Volume> = self.get(&format!("{}/content?content=import", self.import_storage()))?;
        Ok(volumes.into_iter().map(|volume| volume.volid).collect())
    }

    /// Uploads a file without retrying, and replaces any file of the same name. Proxmox requires the form fields in the
    /// order in which they are sent here.
    pub(crate) fn upload(&self, name: &str, contents: &[u8]) -> ApiResult<()> {
        // The hash also serves as the multipart boundary, which is safe because a file does not contain its own hash.
        let hash = hex::encode(digest(&SHA256, contents));
        let part = |name: &str| format!("--{hash}\r\nContent-Disposition: form-data; name=\"{name}\"");
        let fields = [("content", "import"), ("checksum-algorithm", "sha256"), ("checksum", &hash)];
        let fields = fields.map(|(name, value)| format!("{}\r\n\r\n{value}\r\n", part(name))).concat();
        let file = format!(
            "{}; filename=\"{name}\"\r\nContent-Type: application/octet-stream\r\n\r\n",
            part("filename")
        );
        let body =
            [fields.as_bytes(), file.as_bytes(), contents, format!("\r\n--{hash}--\r\n").as_bytes()].concat();
        let call =
            Call { timing: Timing { request: self.call.timing.import(), ..self.call.timing }, ..*self.call };
        let path = format!("{}/upload", self.import_storage());
        self.finish(&self.exchange(
            &call,
            "POST",
            &path,
            &format!("multipart/form-data; boundary={hash}"),
            &body,
        )?)
    }

    fn exchange<T: DeserializeOwned>(
        &self,
        call: &Call<'_>,
        method: &str,
        path: &str,
        content_type: &str,
        body: &[u8],
    ) -> ApiResult<T> {
        let headers =
            &[("authorization", self.authorization.clone()), ("content-type", content_type.to_owned())];
        let response = self
            .http
            .send(call, &Request { operation: &format!("{method} {path}"), method, path, headers, body })?;
        if response.is_success() { response.field("data") } else { Err(error(path, &response)) }
    }

    fn finish(&self, Task(id): &Task) -> ApiResult<()> {
        let path = format!("/nodes/{}/tasks/{}/status", id.split(':').nth(1).unwrap_or_default(), escape(id));
        let exit = self
            .call
            .wait_for(&format!("the task {id}"), || Ok(self.get::<TaskStatus>(&path)?.exitstatus))?;
        if exit == "OK" || exit.starts_with("WARNINGS") {
            Ok(())
        } else {
            Err(classify(format!("Proxmox: {exit}")))
        }
    }
}

/// Encodes an id as one segment of a path.
pub(crate) fn escape(id: &str) -> String {
    form(&[("", id)]).split_off(1)
}

/// Classifies a failed response. Most errors have status 500, with their text in the status line.
fn error(path: &str, response: &Response) -> ApiError {
    let fields: BTreeMap<String, String> = response.field("errors").unwrap_or_default();
    let fields: Vec<String> =
        fields.iter().map(|(name, problem)| format!("{name}: {}", problem.trim())).collect();
    match response.status {
        500 if response.reason != "Internal Server Error" => classify(response.describe(&response.reason)),
        401 => response.error("", "check the token's id and secret"),
        403 if path.contains("/config") => {
            response.error("", "the token must be allowed to set tags: see docs/reference/providers.md")
        }
        403 => response.error("", "docs/reference/providers.md lists the privileges that the token needs"),
        _ => response.error(&fields.join("; "), ""),
    }
}

/// Classifies an error by the text that Proxmox sent, because its API has no error codes.
fn classify(message: String) -> ApiError {
    if ["can't lock", "is locked", "got timeout", "already running"].iter().any(|part| message.contains(part))
    {
        ApiError::Busy { message, retry_after: None }
    } else if message.contains("already exists") {
        ApiError::Exists(message)
    } else if message.contains(".conf' does not exist") {
        ApiError::NotFound(message)
    } else {
        DriverError::failed(message).into()
    }
}
