//! Fetches credentials from a metadata service, when rmachine runs in an ECS or EKS container or on an EC2 instance.

use std::time::Duration;

use machine_cloud::credentials::variable;
use machine_cloud::{ApiError, ApiResult, Call, Http, Request, Response, Timing, check_endpoint};
use machine_core::driver::DriverError;
use url::{Position, Url};

use super::{Chain, Credentials};
use crate::config::is_true;

const INSTANCE_SERVICE: &str = "http://169.254.169.254";
const INSTANCE_SERVICE_IPV6: &str = "http://[fd00:ec2::254]";
/// The addresses of the credential agents of ECS (first) and EKS.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

impl Chain<'_> {
    pub(super) fn of_container(&self) -> Result<Option<Credentials>, DriverError> {
        let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let Some(url) = container_url(relative, variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))? else {
            return Ok(None);
        };
        let token = match variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(super::sts::read_token(&file)?),
            None => variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
        };
        let headers: Vec<_> = token.map(|token| ("authorization", token)).into_iter().collect();
        let http = Http::new("container credentials", &url[..Position::BeforePath], None)?;
        let call = self.quick();
        let path = &url[Position::BeforePath..];
        Ok(Some(call.retry(|| successful(send(&http, &call, "GET", path, &headers)?)?.json())?))
    }

    /// Fetches the credentials of the instance's role. Returns `None` outside EC2, or if the instance has no role.
    pub(super) fn of_instance(&self) -> Result<Option<Credentials>, DriverError> {
        let Some(service) = self.instance_service() else { return Ok(None) };
        let http = Http::new("instance metadata", &service, None)?;
        let call = self.quick();
        let lifetime = [("x-aws-ec2-metadata-token-ttl-seconds", "60".to_owned())];
        // `None` means that there is no metadata service. An empty list means that the service issues no tokens, or
        // that its token responses do not reach this container.
        let headers = call.retry(|| match send(&http, &call, "PUT", "/latest/api/token", &lifetime) {
            Ok(response) if [403, 404, 405].contains(&response.status) => Ok(Some(Vec::new())),
            Ok(response) => Ok(Some(vec![("x-aws-ec2-metadata-token", successful(response)?.body)])),
            Err(ApiError::Lost(_)) => Ok(Some(Vec::new())),
            Err(ApiError::Busy { .. }) => Ok(None),
            Err(error) => Err(error),
        })?;
        let needs_token =
            is_true(self.config.get("AWS_EC2_METADATA_V1_DISABLED", "ec2_metadata_v1_disabled"));
        let Some(headers) = headers.filter(|it| !it.is_empty() || !needs_token) else { return Ok(None) };
        let get = |role: &str| {
            let path = format!("/latest/meta-data/iam/security-credentials/{role}");
            call.retry(|| match send(&http, &call, "GET", &path, &headers) {
                Err(ApiError::Lost(_) | ApiError::Busy { .. }) if headers.is_empty() => Ok(None),
                Ok(response) if response.status < 500 && response.status != 429 => {
                    Ok(successful(response).ok())
                }
                result => successful(result?).map(Some),
            })
        };
        let Some(role) = get("")? else { return Ok(None) };
        let found = get(role.body.lines().next().unwrap_or_default())?;
        Ok(found.map(|response| response.json()).transpose()?)
    }

    /// Returns the URL of the instance metadata service. If the user sets a custom EC2 endpoint, the metadata service
    /// is used only if a metadata endpoint is set too.
    fn instance_service(&self) -> Option<String> {
        if is_true(variable("AWS_EC2_METADATA_DISABLED")) {
            return None;
        }
        let mode =
            self.config.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ec2_metadata_service_endpoint_mode");
        let is_ipv6 = mode.is_some_and(|mode| mode.eq_ignore_ascii_case("ipv6"));
        let default = if is_ipv6 { INSTANCE_SERVICE_IPV6 } else { INSTANCE_SERVICE };
        self.config
            .get("AWS_EC2_METADATA_SERVICE_ENDPOINT", "ec2_metadata_service_endpoint")
            .or_else(|| self.settings.endpoint.is_none().then(|| default.into()))
    }

    fn quick(&self) -> Call<'_> {
        let call = CALL_TIMEOUT.min(self.call.timing.call);
        Call { timing: Timing { request: REQUEST_TIMEOUT, call, ..self.call.timing }, ..*self.call }
    }
}

/// Returns the URL of the container's credentials. Plain HTTP is allowed only for loopback and the agents of ECS and
/// EKS.
fn container_url(relative: Option<String>, full: Option<String>) -> Result<Option<Url>, DriverError> {
    let Some(text) = relative.map(|path| format!("http://{}{path}", CONTAINER_HOSTS[0])).or(full) else {
        return Ok(None);
    };
    let url = Url::parse(&text).ok();
    if !url.as_ref().and_then(Url::host_str).is_some_and(|host| CONTAINER_HOSTS.contains(&host)) {
        check_endpoint(&text).map_err(|error| error.hint("check AWS_CONTAINER_CREDENTIALS_FULL_URI"))?;
    }
    Ok(url)
}

fn send(
    http: &Http,
    call: &Call<'_>,
    method: &str,
    path: &str,
    headers: &[(&'static str, String)],
) -> ApiResult<Response> {
    // The path of a container's credentials endpoint is secret, so messages name only the method.
    http.send(call, &Request { operation: method, method, path, headers, body: &[] })
}

fn successful(response: Response) -> ApiResult<Response> {
    if response.is_success() { Ok(response) } else { Err(response.error("", "check the role of this host")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_url_is_an_agents_or_on_loopback_or_encrypted() {
        let url = |relative: Option<&str>, full: &str| {
            container_url(relative.map(Into::into), Some(full.into())).ok().flatten().map(String::from)
        };
        assert_eq!(url(Some("/v2/x"), "https://a.example").as_deref(), Some("http://169.254.170.2/v2/x"));
        for full in [
            "http://169.254.170.23/v1",
            "http://[fd00:ec2::23]/v1",
            "http://127.0.0.1:9/",
            "https://a.example/",
        ] {
            assert_eq!(url(None, full).as_deref(), Some(full));
        }
        assert_eq!(url(None, "http://a.example/"), None);
        assert_eq!(url(Some("@a.example/"), ""), None);
    }
}
