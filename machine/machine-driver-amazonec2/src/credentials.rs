//! The credential chain: flags, variables, the shared credentials file, the role of the instance that rmachine runs on.

use std::path::PathBuf;
use std::time::Duration;

use machine_cloud::{Call, Http, Request, Timing};
use machine_core::driver::DriverError;
use serde::Deserialize;

use crate::AmazonEc2;

const METADATA_SERVICE: &str = "http://169.254.169.254";
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Credentials {
    pub(crate) access_key_id: String,
    pub(crate) secret_access_key: String,
    pub(crate) token: Option<String>,
}

pub(crate) fn resolve(settings: &AmazonEc2, call: &Call<'_>) -> Result<Credentials, DriverError> {
    let given =
        |flag: &Option<String>, name| flag.clone().filter(|it| !it.is_empty()).or_else(|| variable(name));
    if let Some(access_key_id) = given(&settings.access_key, "AWS_ACCESS_KEY_ID") {
        let secret_access_key = given(&settings.secret_key, "AWS_SECRET_ACCESS_KEY").ok_or_else(|| {
            DriverError::check("the AWS access key has no secret key").hint("set AWS_SECRET_ACCESS_KEY")
        })?;
        // The environment's token is valid only with the environment's key.
        let is_another_key = variable("AWS_ACCESS_KEY_ID").is_some_and(|id| id != access_key_id);
        let token = given(&settings.session_token, "AWS_SESSION_TOKEN");
        let token =
            token.filter(|token| !is_another_key || variable("AWS_SESSION_TOKEN").as_ref() != Some(token));
        return Ok(Credentials { access_key_id, secret_access_key, token });
    }
    let file = shared_file()?;
    if let Some(profile) = given(&settings.profile, "AWS_PROFILE") {
        return from_profile(&file, &profile).ok_or_else(|| {
            DriverError::check(format!("the AWS credentials file has no keys for the profile `{profile}`"))
                .hint("for SSO and roles: `eval $(aws configure export-credentials --format env)`")
        });
    }
    let role = || from_role(&metadata_service(settings, variable)?, call);
    from_profile(&file, "default").or_else(role).ok_or_else(|| {
        DriverError::check("there are no credentials for AWS")
            .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write ~/.aws/credentials")
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn shared_file() -> Result<String, DriverError> {
    let in_home = || Some(PathBuf::from(variable("HOME")?).join(".aws/credentials"));
    let path = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(in_home);
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(String::new()) };
    text_input::read(&path)
        .map_err(|error| DriverError::check(format!("could not read {}", path.display())).source(error))
}

fn from_profile(file: &str, profile: &str) -> Option<Credentials> {
    let heading = format!("[{profile}]");
    let value = |key: &str| {
        let section = file.lines().map(str::trim).skip_while(|line| *line != heading).skip(1);
        let mut pairs =
            section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        pairs
            .find(|(name, _)| name.trim().eq_ignore_ascii_case(key))
            .map(|(_, value)| value.trim().to_owned())
    };
    Some(Credentials {
        access_key_id: value("aws_access_key_id")?,
        secret_access_key: value("aws_secret_access_key")?,
        token: value("aws_session_token"),
    })
}

/// The instance's role is used with a custom endpoint only if the user names the metadata service too.
fn metadata_service(settings: &AmazonEc2, variable: fn(&str) -> Option<String>) -> Option<String> {
    if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return None;
    }
    variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")
        .or_else(|| settings.endpoint.is_none().then(|| METADATA_SERVICE.into()))
}

/// IMDSv2.
fn from_role(service: &str, call: &Call<'_>) -> Option<Credentials> {
    let http = Http::new("instance metadata", service, None).ok()?;
    let call = Call { timing: Timing { request: METADATA_TIMEOUT, ..call.timing }, ..*call };
    let send = |method, path: &str, header| {
        let response =
            http.send(&call, &Request { operation: path, method, path, headers: &[header], body: &[] });
        response.ok().filter(|response| response.is_success())
    };
    let token = send("PUT", "/latest/api/token", ("x-aws-ec2-metadata-token-ttl-seconds", "60".into()))?.body;
    let get = |role: &str| {
        let path = format!("/latest/meta-data/iam/security-credentials/{role}");
        send("GET", &path, ("x-aws-ec2-metadata-token", token.clone()))
    };
    get(get("")?.body.lines().next()?)?.json().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_ends_at_the_next_heading() {
        let file =
            "[default]\naws_access_key_id=A\n[ci]\naws_access_key_id = B\naws_secret_access_key = s=\n";
        assert!(from_profile(file, "default").is_none());
        assert_eq!(from_profile(file, "ci").unwrap().secret_access_key, "s=");
    }

    #[test]
    fn a_custom_endpoint_or_the_variable_turns_the_metadata_service_off() {
        let mut settings = AmazonEc2::default();
        assert_eq!(
            metadata_service(&settings, |name| name.ends_with("DISABLED").then(|| "true".into())),
            None
        );
        settings.endpoint = Some("http://127.0.0.1:1".into());
        assert_eq!(metadata_service(&settings, |_| None), None);
    }
}
