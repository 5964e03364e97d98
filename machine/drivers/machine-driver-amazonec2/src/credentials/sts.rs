//! Assumes roles at AWS's Security Token Service.

use aws_signature::default_endpoint;
use machine_core::driver::DriverError;
use serde::Deserialize;

use super::{Chain, Credentials};
use crate::api::{Query, Service};
use crate::config::Section;

impl Chain<'_> {
    pub(super) fn assume(&self, profile: &Section, source: &Credentials) -> Result<Credentials, DriverError> {
        let query = Query::of_sts("AssumeRole").with_some("ExternalId", profile.get("external_id"));
        self.request("AssumeRoleResult", query, profile, Some(source))
    }

    pub(super) fn assume_with_web_identity(
        &self,
        profile: &Section,
        file: &str,
    ) -> Result<Credentials, DriverError> {
        let query = Query::of_sts("AssumeRoleWithWebIdentity").with("WebIdentityToken", read_token(file)?);
        self.request("AssumeRoleWithWebIdentityResult", query, profile, None)
    }

    fn request(
        &self,
        result: &str,
        query: Query,
        profile: &Section,
        source: Option<&Credentials>,
    ) -> Result<Credentials, DriverError> {
        let role = profile.get("role_arn").ok_or_else(|| {
            DriverError::check("the web identity has no role")
                .hint("set AWS_ROLE_ARN, or `role_arn` in the profile")
        })?;
        let query = query
            .with("RoleArn", role)
            .with("RoleSessionName", profile.get("role_session_name").map_or("rmachine", String::as_str))
            .with_some("DurationSeconds", profile.get("duration_seconds"));
        let endpoint =
            self.config.endpoint("sts").unwrap_or_else(|| default_endpoint("sts", &self.settings.region));
        let service = Service::new("STS", &endpoint, self.settings, self.config)?;
        let response = self.call.retry(|| service.send(self.call, &query, source))?;
        Credentials::deserialize(&response[result]["Credentials"]).map_err(|error| {
            DriverError::failed(format!("STS returned no credentials for {role}")).source(error)
        })
    }
}

pub(super) fn read_token(file: &str) -> Result<String, DriverError> {
    let text = text_input::read(file);
    Ok(text
        .map_err(|error| DriverError::check(format!("could not read {file}")).source(error))?
        .trim()
        .to_owned())
}
