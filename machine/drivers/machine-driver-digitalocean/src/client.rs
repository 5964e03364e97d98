//! Sends requests to DigitalOcean's API (v2) and classifies its errors.

use machine_cloud::{ApiError, ApiResult, Call, Http, Request, Response, optional};
use machine_core::driver::DriverError;
use serde::de::DeserializeOwned;
use serde_json::Value;

const MAX_PAGES: u32 = 1000;

/// An API client that is used for a single operation.
pub(crate) struct Client<'a> {
    pub(crate) call: &'a Call<'a>,
    http: Http,
    headers: [(&'static str, String); 2],
}

/// The cause of an error that DigitalOcean itself reported.
#[derive(Debug, thiserror::Error)]
#[error("{message} ({status})")]
pub(crate) struct Rejection {
    pub(crate) status: u16,
    pub(crate) message: String,
}

impl Rejection {
    pub(crate) fn of(error: &ApiError) -> Option<&Self> {
        let ApiError::Fatal(error) = error else { return None };
        error.source.as_ref()?.downcast_ref()
    }
}

impl<'a> Client<'a> {
    pub(crate) fn new(endpoint: &str, token: &str, call: &'a Call<'a>) -> ApiResult<Self> {
        let headers =
            [("authorization", format!("Bearer {token}")), ("content-type", "application/json".into())];
        Ok(Self { call, http: Http::new("DigitalOcean", endpoint, None)?, headers })
    }

    /// Sends a request once.
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> ApiResult<Response> {
        let operation = &format!("{method} {}", path.split('?').next().unwrap_or(path));
        let body = body.to_string();
        let request = Request { operation, method, path, headers: &self.headers, body: body.as_bytes() };
        let response = self.http.send(self.call, &request)?;
        if response.is_success() { Ok(response) } else { Err(classify(operation, &response)) }
    }

    /// One field of the object at `path`.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str, field: &str) -> ApiResult<T> {
        self.call.retry(|| self.send("GET", path, &Value::Null)?.field(field))
    }

    /// Fetches all pages of a collection. `path` must end in `?` or `&`.
    pub(crate) fn list<T: DeserializeOwned>(&self, path: &str, field: &str) -> ApiResult<Vec<T>> {
        let mut all = Vec::new();
        for page in 1..=MAX_PAGES {
            let (items, links): (Vec<T>, Value) = self.call.retry(|| {
                let response = self.send("GET", &format!("{path}per_page=200&page={page}"), &Value::Null)?;
                // Some empty lists are `null`.
                let is_null = response.json::<Value>()?.get(field).is_some_and(Value::is_null);
                Ok((if is_null { Vec::new() } else { response.field(field)? }, response.field("links")?))
            })?;
            all.extend(items);
            if links["pages"]["next"].is_null() {
                break;
            }
        }
        Ok(all)
    }

    /// Lists a collection, or returns an empty list if the token lacks the scope for it. The empty list is safe,
    /// because such a token cannot have created any items either.
    pub(crate) fn list_if_allowed<T: DeserializeOwned>(&self, path: &str, field: &str) -> ApiResult<Vec<T>> {
        match self.list(path, field) {
            Err(error) if Rejection::of(&error).is_some_and(|cause| cause.status == 403) => Ok(Vec::new()),
            result => result,
        }
    }

    /// Deletes the resource at `path`, if it exists.
    pub(crate) fn delete(&self, path: &str) -> ApiResult<()> {
        self.call.retry(|| optional(self.send("DELETE", path, &Value::Null)).map(drop))
    }
}

fn classify(operation: &str, response: &Response) -> ApiError {
    let message: String = response.field("message").unwrap_or_else(|_| response.reason.clone());
    let hint = match response.status {
        404 => return ApiError::NotFound(response.describe(&message)),
        408 | 429 | 500.. => return response.error(&message, ""),
        // A droplet performs one action at a time.
        422 if message.to_lowercase().contains("pending") => return response.busy(&message),
        409 | 422
            if ["already in use", "already exists", "duplicate name"]
                .iter()
                .any(|it| message.contains(it)) =>
        {
            return ApiError::Exists(response.describe(&message));
        }
        // DigitalOcean has one code for all of these.
        422 if operation == "POST /v2/droplets" && is_regional(&message) => {
            return response.not_here(&message, "");
        }
        422 if message.contains("droplet limit") => {
            "raise the team's droplet limit in DigitalOcean's control panel, or free droplets with `rmachine gc -d digitalocean`"
        }
        422 if message.contains("size is currently restricted") => {
            "choose a smaller `--digitalocean-size`, or ask DigitalOcean's support to unlock this one"
        }
        401 => "check DIGITALOCEAN_ACCESS_TOKEN",
        403 if operation.contains("/firewalls") || operation.contains("/vpcs") => {
            "for a cluster's network, the token must read, create, change and remove firewalls, VPCs and tags"
        }
        403 => {
            "the token must read, create, change and remove droplets and ssh keys, and create images and tags"
        }
        422 if operation == "POST /v2/droplets" => "check the flags --digitalocean-region, -size and -image",
        _ => "see DigitalOcean's control panel",
    };
    let cause = Rejection { status: response.status, message };
    DriverError::failed(format!("DigitalOcean: {operation}")).source(cause).hint(hint).into()
}

/// Returns whether a droplet was refused because its region is closed or lacks its size.
fn is_regional(message: &str) -> bool {
    ["Region is not available", "Size is not available in this region"].iter().any(|it| message.contains(it))
}
