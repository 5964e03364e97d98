//! Sends requests to the Hetzner Cloud API, and handles its errors, pagination and actions.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use machine_cloud::{ApiError, ApiResult, Call, Http, Owner, Request, Response, check_endpoint, form};
use machine_core::driver::DriverError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use uuid::Uuid;

use crate::Hetzner;

pub(crate) struct Api<'a> {
    pub(crate) call: &'a Call<'a>,
    http: Http,
    headers: [(&'static str, String); 2],
}

/// A Hetzner resource of any kind. The server fields are set only for servers.
#[derive(Deserialize)]
pub(crate) struct Object {
    pub(crate) id: u64,
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) status: Option<String>,
    pub(crate) architecture: Option<String>,
    /// The public key, if the resource is an ssh key.
    pub(crate) public_key: Option<String>,
    pub(crate) public_net: Option<PublicNet>,
    #[serde(default)]
    pub(crate) private_net: Vec<Address>,
    /// The fields of other kinds of resource.
    #[serde(flatten)]
    pub(crate) other: Value,
}

#[derive(Deserialize)]
pub(crate) struct PublicNet {
    pub(crate) ipv4: Option<Address>,
    ipv6: Option<Network>,
}

#[derive(Deserialize)]
struct Network {
    ip: String,
}

impl PublicNet {
    /// Returns the server's IPv6 address. A server gets a /64, and Hetzner's images use its first address.
    pub(crate) fn ipv6_address(&self) -> Option<IpAddr> {
        let network: Ipv6Addr = self.ipv6.as_ref()?.ip.split('/').next()?.parse().ok()?;
        Some(Ipv6Addr::from_bits(network.to_bits() | 1).into())
    }
}

#[derive(Deserialize)]
pub(crate) struct Address {
    pub(crate) ip: IpAddr,
}

#[derive(Deserialize)]
pub(crate) struct Action {
    id: u64,
    #[serde(default)]
    command: String,
    status: String,
    error: Option<ErrorBody>,
}

#[derive(Default, Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

impl Object {
    /// Returns the items of a list field.
    pub(crate) fn items(&self, field: &str) -> &[Value] {
        self.other[field].as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns the name of a server's or a volume's location.
    pub(crate) fn location(&self) -> Option<&str> {
        self.other["location"]["name"].as_str()
    }

    pub(crate) fn owner(&self) -> Option<Owner> {
        Owner::from_labels(|key| self.labels.get(key).map(String::as_str))
    }
}

impl<'a> Api<'a> {
    pub(crate) fn new(settings: &Hetzner, call: &'a Call<'a>) -> Result<Self, DriverError> {
        check_endpoint(&settings.endpoint)?;
        let token = crate::token::find(settings.api_token.as_ref())?;
        let headers =
            [("authorization", format!("Bearer {token}")), ("content-type", "application/json".into())];
        // Hetzner's rate limit refills by one request a second, so backing off is enough, without waiting for the full
        // reset.
        let http = Http::new("Hetzner", &settings.endpoint, None)?.ignoring_rate_limit_reset();
        Ok(Self { call, http, headers })
    }

    /// Sends one request. `body` is ignored if the HTTP method takes no body.
    pub(crate) fn send(&self, method: &str, path: &str, body: &Value) -> ApiResult<Response> {
        let operation = &format!("{method} {}", path.split('?').next().unwrap_or(path));
        let body = body.to_string();
        let request = Request { operation, method, path, headers: &self.headers, body: body.as_bytes() };
        let response = self.http.send(self.call, &request)?;
        if response.is_success() { Ok(response) } else { Err(error(&response)) }
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str, field: &str) -> ApiResult<T> {
        self.call.retry(|| self.send("GET", path, &Value::Null)?.field(field))
    }

    /// Lists the objects of a collection that match the filter.
    pub(crate) fn list(&self, collection: &str, filter: (&str, &str)) -> ApiResult<Vec<Object>> {
        self.pages(collection, &format!("{}&", form(&[filter])))
    }

    pub(crate) fn list_all(&self, collection: &str) -> ApiResult<Vec<Object>> {
        self.pages(collection, "")
    }

    /// Fetches all pages of a collection. `query` is empty or ends in `&`.
    fn pages(&self, collection: &str, query: &str) -> ApiResult<Vec<Object>> {
        let mut all = Vec::new();
        let mut next = Some(1);
        while let Some(page) = next {
            let path = format!("/{collection}?{query}per_page=50&page={page}");
            let (objects, whole): (Vec<Object>, Value) = self.call.retry(|| {
                let response = self.send("GET", &path, &Value::Null)?;
                Ok((response.field(collection)?, response.json()?))
            })?;
            all.extend(objects);
            next = whole["meta"]["pagination"]["next_page"].as_u64().filter(|next| *next > page);
        }
        Ok(all)
    }

    /// Lists the objects that belong to `machine`, or to any machine if it is `None`.
    pub(crate) fn owned(&self, collection: &str, machine: Option<Uuid>) -> ApiResult<Vec<Object>> {
        let value = machine.map(|id| format!("={id}")).unwrap_or_default();
        self.list(collection, ("label_selector", &format!("{}{value}", Owner::MACHINE_LABEL)))
    }

    /// The object of this kind that belongs to a cluster.
    pub(crate) fn shared(&self, kind: &str, owner: Owner) -> ApiResult<Option<Object>> {
        Ok(self
            .owned(&format!("{kind}s"), Some(owner.machine))?
            .into_iter()
            .find(|it| it.owner() == Some(owner)))
    }

    pub(crate) fn named(&self, collection: &str, name: &str) -> ApiResult<Object> {
        self.list(collection, ("name", name))?.pop().ok_or_else(|| {
            let kind = collection.trim_end_matches('s');
            let message = format!("Hetzner has no {} `{name}`", kind.replace('_', " "));
            DriverError::check(message)
                .hint(format!("`hcloud {} list` shows the names", kind.replace('_', "-")))
                .into()
        })
    }

    /// Waits for an action and checks its outcome. Hetzner reports a failed action with HTTP 200.
    pub(crate) fn finish(&self, action: &Action) -> ApiResult<()> {
        self.call.wait_for(&format!("Hetzner's action {}", action.id), || {
            let action: Action = self.get(&format!("/actions/{}", action.id), "action")?;
            match action.error {
                Some(ErrorBody { code, message }) => {
                    let error =
                        DriverError::failed(format!("Hetzner: {}: {message} ({code})", action.command));
                    let is_full = matches!(code.as_str(), "resource_unavailable" | "placement_error");
                    let hint = "try again later, or choose another `--hetzner-server-location`";
                    Err(if is_full { error.hint(hint) } else { error }.into())
                }
                None => Ok((action.status != "running").then_some(())),
            }
        })
    }
}

fn error(response: &Response) -> ApiError {
    let ErrorBody { code, message } = response.field("error").unwrap_or_default();
    let hint = match code.as_str() {
        "not_found" => return ApiError::NotFound(response.describe(&message)),
        "uniqueness_error" => return ApiError::Exists(response.describe(&message)),
        "locked" | "conflict" | "resource_in_use" => return response.busy(&message),
        "unauthorized" => "check the API token",
        "token_readonly" | "forbidden" => "the token needs read and write permission",
        "resource_unavailable" | "placement_error" => return response.not_here(&message, "try again later"),
        // Hetzner has no code of its own for a type that is retired in a location.
        "invalid_input" if message.contains("unsupported location") => {
            return response.not_here(&message, "");
        }
        "invalid_input" => "check the flags that begin with `--hetzner-`",
        "invalid_server_type" => "choose a `--hetzner-server-type` from `hcloud server-type list`",
        "resource_locked" => "ask Hetzner's support to unlock it",
        "resource_limit_exceeded" => {
            "raise the project's limit, or free resources with `rmachine gc -d hetzner`"
        }
        "networks_overlap" => {
            "a cluster's network is 172.16.0.0/16; `--hetzner-no-cluster-network` does without it"
        }
        "protected" => "turn off its protection in Hetzner's console",
        _ => "",
    };
    response.error(&message, hint)
}
