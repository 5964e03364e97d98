//! Sends signed requests to AWS, and handles the parameters, errors and pagination of the EC2 and STS query APIs.

use aws_signature::{Signed, authorization};
use machine_cloud::{ApiError, ApiResult, Call, Http, Owner, Request, Response, check_endpoint, form};
use machine_core::driver::DriverError;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use time::OffsetDateTime;
use time::macros::format_description;
use url::{Position, Url};
use uuid::Uuid;

use crate::config::Config;
use crate::credentials::{self, Credentials};
use crate::{AmazonEc2, xml};

pub(crate) const IAM_HINT: &str = "docs/reference/providers.md lists the IAM actions that the driver needs";

/// One action with its parameters.
#[derive(Clone)]
pub(crate) struct Query {
    action: &'static str,
    parameters: Vec<(String, String)>,
    filters: u32,
}

impl Query {
    pub(crate) fn new(action: &'static str) -> Self {
        Self::versioned(action, "2016-11-15")
    }

    pub(crate) fn of_sts(action: &'static str) -> Self {
        Self::versioned(action, "2011-06-15")
    }

    fn versioned(action: &'static str, version: &str) -> Self {
        Self { action, parameters: Vec::new(), filters: 0 }.with("Action", action).with("Version", version)
    }

    pub(crate) fn with(self, name: &str, value: impl ToString) -> Self {
        self.with_some(name, Some(value))
    }

    /// Adds the parameter unless its value is missing or empty.
    pub(crate) fn with_some(mut self, name: &str, value: Option<impl ToString>) -> Self {
        let value = value.map(|value| value.to_string()).filter(|value| !value.is_empty());
        self.parameters.extend(value.map(|value| (name.to_owned(), value)));
        self
    }

    pub(crate) fn filter(mut self, name: &str, value: &str) -> Self {
        self.filters += 1;
        let prefix = format!("Filter.{}", self.filters);
        self.with(&format!("{prefix}.Name"), name).with(&format!("{prefix}.Value.1"), value)
    }

    /// Filters for the resources of one machine, or of all machines if `machine` is `None`.
    pub(crate) fn owned_by(self, machine: Option<Uuid>) -> Self {
        match machine {
            Some(id) => self.filter(&format!("tag:{}", Owner::MACHINE_LABEL), &id.to_string()),
            None => self.filter("tag-key", Owner::MACHINE_LABEL),
        }
    }

    /// Tags resources as they are created, so that none is ever untagged.
    pub(crate) fn tagged(mut self, kinds: &[&str], tags: &[(String, String)]) -> Self {
        for (number, kind) in (1..).zip(kinds) {
            self = self.with(&format!("TagSpecification.{number}.ResourceType"), kind);
            for (index, (key, value)) in (1..).zip(tags) {
                let tag = format!("TagSpecification.{number}.Tag.{index}");
                self.parameters
                    .extend([(format!("{tag}.Key"), key.clone()), (format!("{tag}.Value"), value.clone())]);
            }
        }
        self
    }
}

/// The tags of a resource, from EC2's `tagSet` element.
#[derive(Default, Deserialize)]
#[serde(transparent)]
pub(crate) struct Tags {
    tags: Vec<Tag>,
}

#[derive(Deserialize)]
struct Tag {
    key: String,
    value: Option<String>,
}

impl Tags {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.tags.iter().find(|tag| tag.key == key)?.value.as_deref()
    }

    pub(crate) fn owner(&self) -> Option<Owner> {
        Owner::from_labels(|key| self.get(key))
    }
}

/// One service in one region.
pub(crate) struct Service {
    name: &'static str,
    region: String,
    http: Http,
    url: Url,
}

impl Service {
    pub(crate) fn new(
        name: &'static str,
        endpoint: &str,
        settings: &AmazonEc2,
        config: &Config,
    ) -> Result<Self, DriverError> {
        if !settings.insecure_transport {
            check_endpoint(endpoint)?;
        }
        let url = Url::parse(endpoint)
            .map_err(|error| DriverError::check(format!("`{endpoint}` is not a valid URL")).source(error))?;
        let origin = &url[..Position::BeforePath];
        let http = match config.get("AWS_CA_BUNDLE", "ca_bundle") {
            Some(bundle) => Http::with_ca(name, origin, bundle.as_ref()),
            None => Http::new(name, origin, None),
        }?;
        Ok(Self { name, region: settings.region.clone(), http, url })
    }

    /// Sends one request, signed if there are credentials. The request's path is relative to the endpoint and may be
    /// empty.
    pub(crate) fn exchange(
        &self,
        call: &Call<'_>,
        request: &Request<'_>,
        credentials: Option<&Credentials>,
    ) -> ApiResult<Response> {
        let Request { operation, method, body, .. } = *request;
        let path = &match request.path {
            "" => self.url.path().to_owned(),
            below => format!("{}{below}", self.url.path().trim_end_matches('/')),
        };
        let format = format_description!("[year][month][day]T[hour][minute][second]Z");
        let time = &OffsetDateTime::now_utc().format(format).expect("the present has a date");
        let mut headers = request.headers.to_vec();
        headers.push(("host", self.url[Position::BeforeHost..Position::AfterPort].to_owned()));
        headers.push(("x-amz-date", time.clone()));
        if let Some(credentials) = credentials {
            headers.extend(credentials.token.clone().map(|token| ("x-amz-security-token", token)));
            headers.sort();
            let service = &self.name.to_lowercase();
            let signed =
                Signed { method, path, headers: &headers, body, time, region: &self.region, service };
            headers.push((
                "authorization",
                authorization(&signed, &credentials.access_key_id, &credentials.secret_access_key),
            ));
        }
        self.http.send(call, &Request { operation, method, path, headers: &headers, body })
    }

    /// Sends one action of a query API.
    pub(crate) fn send(
        &self,
        call: &Call<'_>,
        query: &Query,
        credentials: Option<&Credentials>,
    ) -> ApiResult<Value> {
        decode(query, &self.post(call, query, credentials)?)
    }

    fn post(&self, call: &Call<'_>, query: &Query, credentials: Option<&Credentials>) -> ApiResult<Response> {
        let body = form(&query.parameters);
        let headers = &[("content-type", "application/x-www-form-urlencoded".to_owned())];
        let request =
            Request { operation: query.action, method: "POST", path: "", headers, body: body.as_bytes() };
        self.exchange(call, &request, credentials)
    }
}

pub(crate) struct Api<'a> {
    pub(crate) call: &'a Call<'a>,
    pub(crate) settings: &'a AmazonEc2,
    pub(crate) config: Config,
    service: Service,
}

impl<'a> Api<'a> {
    pub(crate) fn new(settings: &'a AmazonEc2, call: &'a Call<'a>) -> Result<Self, DriverError> {
        let config = Config::load(settings.profile.as_deref())?;
        let service = Service::new("EC2", &settings.endpoint_url(), settings, &config)?;
        Ok(Self { call, settings, config, service })
    }

    /// Sends one request.
    pub(crate) fn send(&self, query: &Query) -> ApiResult<Value> {
        decode(query, &self.post(query)?)
    }

    fn post(&self, query: &Query) -> ApiResult<Response> {
        let credentials = credentials::resolve(self.settings, &self.config, self.call)?;
        self.service.post(self.call, query, Some(&credentials))
    }

    /// Sends a request that refers to newly created resources, and retries it for a while if EC2 does not know them
    /// yet.
    pub(crate) fn send_when_known(&self, query: &Query) -> ApiResult<Value> {
        let sent = self.call.poll(self.call.timing.settle, || machine_cloud::optional(self.send(query)))?;
        sent.map_or_else(|| self.send(query), Ok)
    }

    /// Collects the items of `set` from all pages. More pages may follow an empty page.
    pub(crate) fn list<T: DeserializeOwned>(&self, query: &Query, set: &str) -> ApiResult<Vec<T>> {
        self.list_unless_rejected(query, set, |_| false).map(Option::unwrap_or_default)
    }

    /// Lists the items of `set`. If EC2 rejects the query and `is_expected` is true for the error code, returns `None`.
    pub(crate) fn list_unless_rejected<T: DeserializeOwned>(
        &self,
        query: &Query,
        set: &str,
        is_expected: impl Fn(&str) -> bool,
    ) -> ApiResult<Option<Vec<T>>> {
        let mut all = Vec::new();
        let mut token = None;
        loop {
            let query = query.clone().with_some("NextToken", token.as_ref());
            let page = self.call.retry(|| {
                let response = self.post(&query)?;
                match decode(&query, &response) {
                    Err(ApiError::Fatal(_))
                        if error_element(&response)["Code"].as_str().is_some_and(&is_expected) =>
                    {
                        Ok(None)
                    }
                    page => page.map(Some),
                }
            })?;
            let Some(page) = page else { return Ok(None) };
            let items = Option::<Vec<T>>::deserialize(&page[set]).map_err(|error| {
                ApiError::Lost(format!("EC2: {}: invalid response: {error}", query.action))
            })?;
            all.extend(items.into_iter().flatten());
            match page["nextToken"].as_str().map(str::to_owned) {
                next if next.is_none() || next == token => return Ok(Some(all)),
                next => token = next,
            }
        }
    }
}

/// Parses the response to `query`, or classifies its error.
fn decode(query: &Query, response: &Response) -> ApiResult<Value> {
    if !response.is_success() {
        return Err(error(response));
    }
    xml::parse(&response.body, &format!("{}Response", query.action))
        .ok_or_else(|| ApiError::Lost(response.describe("invalid response")))
}

/// Returns the `Error` element of a response from EC2 or STS, or null if there is none.
fn error_element(response: &Response) -> Value {
    let of_ec2 = xml::parse(&response.body, "Response").map(|body| body["Errors"].clone());
    let errors = of_ec2.or_else(|| xml::parse(&response.body, "ErrorResponse")).unwrap_or_default();
    errors["Error"].clone()
}

fn error(response: &Response) -> ApiError {
    let error = error_element(response);
    let Some(code) = error["Code"].as_str() else { return response.error("", "") };
    let reason = format!("{code}: {}", error["Message"].as_str().unwrap_or_default());
    let fatal = |hint: &str| DriverError::failed(response.describe(&reason)).hint(hint).into();
    match code {
        _ if code.ends_with(".NotFound") => ApiError::NotFound(response.describe(&reason)),
        "InvalidAMIID.Unavailable" => ApiError::NotFound(response.describe(&reason)),
        "InvalidSnapshot.InUse" => response.busy(&reason),
        _ if code.ends_with(".Duplicate") => ApiError::Exists(response.describe(&reason)),
        _ if code.contains("Throttl") => response.busy(&reason),
        "RequestLimitExceeded" | "DependencyViolation" | "IncorrectInstanceState" => response.busy(&reason),
        "AuthFailure" | "SignatureDoesNotMatch" | "RequestExpired" => {
            fatal("check the credentials and this computer's clock")
        }
        "UnauthorizedOperation" => fatal(IAM_HINT),
        "InsufficientInstanceCapacity" | "InsufficientFreeAddressesInSubnet" | "SpotMaxPriceTooLow" => {
            response.not_here(&reason, "try again later")
        }
        "Unsupported" => response.not_here(&reason, ""),
        // EC2 learns of a new instance profile some seconds after IAM has created it.
        "InvalidParameterValue" if reason.contains("Invalid IAM Instance Profile") => {
            ApiError::NotFound(response.describe(&reason))
        }
        "InvalidParameterCombination" if reason.contains("Free Tier") => {
            fatal("choose an `--amazonec2-instance-type` of the Free Tier, or upgrade the account's plan")
        }
        "VcpuLimitExceeded" | "InstanceLimitExceeded" | "MaxSpotInstanceCountExceeded" => fatal(
            "raise the account's limit in Service Quotas, or free resources with `rmachine gc -d amazonec2`",
        ),
        "PendingVerification" => fatal("try again when AWS has sent its email, which can take hours"),
        "AccessDenied" => fatal("check the role's trust policy"),
        "RulesPerSecurityGroupLimitExceeded" => {
            fatal("raise the account's quota of rules per security group")
        }
        _ => response.error(&reason, ""),
    }
}
