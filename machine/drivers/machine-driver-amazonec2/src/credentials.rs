//! Looks for credentials in the same order as the AWS CLI: flags, environment variables, the profile, a web identity,
//! the container's role, the instance's role. Fetched credentials are cached until shortly before they expire.

mod metadata;
mod process;
mod sts;

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use machine_cloud::Call;
use machine_cloud::credentials::variable;
use machine_core::driver::DriverError;
use serde::Deserialize;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use crate::AmazonEc2;
use crate::config::{Config, Section};

/// How long before their expiry credentials are renewed. This margin is longer than one call with all its retries.
const RENEW_BEFORE: Duration = Duration::minutes(4);
/// The longest chain of profiles linked by `source_profile`.
const MAX_CHAIN: usize = 16;

/// Fetched credentials by profile. The lock is held during a lookup, so that parallel creates fetch them only once.
static CACHE: Mutex<BTreeMap<String, Credentials>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Credentials {
    pub(crate) access_key_id: String,
    pub(crate) secret_access_key: String,
    #[serde(alias = "SessionToken")]
    pub(crate) token: Option<String>,
    pub(crate) expiration: Option<String>,
}

impl Credentials {
    fn lasts(&self, duration: Duration) -> bool {
        self.expiration.as_ref().is_none_or(|text| {
            OffsetDateTime::parse(text, &Rfc3339).is_ok_and(|end| end > OffsetDateTime::now_utc() + duration)
        })
    }
}

struct Chain<'a> {
    settings: &'a AmazonEc2,
    config: &'a Config,
    call: &'a Call<'a>,
}

pub(crate) fn resolve(
    settings: &AmazonEc2,
    config: &Config,
    call: &Call<'_>,
) -> Result<Credentials, DriverError> {
    if let Some(keys) = from_flags_and_variables(settings)? {
        return Ok(keys);
    }
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let lasting = |duration| cache.get(&config.profile).filter(|it| it.lasts(duration)).cloned();
    if let Some(fresh) = lasting(RENEW_BEFORE) {
        return Ok(fresh);
    }
    let found =
        Chain { settings, config, call }.find().or_else(|error| lasting(Duration::ZERO).ok_or(error))?;
    cache.insert(config.profile.clone(), found.clone());
    Ok(found)
}

fn from_flags_and_variables(settings: &AmazonEc2) -> Result<Option<Credentials>, DriverError> {
    let flag = |flag: &Option<String>| flag.clone().filter(|it| !it.is_empty());
    let Some(access_key_id) = flag(&settings.access_key) else {
        return if settings.prefers_profile { Ok(None) } else { from_variables() };
    };
    // The environment's token is valid only with the environment's key.
    let is_another_key = variable("AWS_ACCESS_KEY_ID").is_some_and(|id| id != access_key_id);
    let environment_token = if is_another_key { None } else { variable("AWS_SESSION_TOKEN") };
    let token = flag(&settings.session_token).or(environment_token);
    let secret = flag(&settings.secret_key).or_else(|| variable("AWS_SECRET_ACCESS_KEY"));
    keys(Some(access_key_id), secret, token)
}

fn from_variables() -> Result<Option<Credentials>, DriverError> {
    let token = variable("AWS_SESSION_TOKEN").or_else(|| variable("AWS_SECURITY_TOKEN"));
    keys(variable("AWS_ACCESS_KEY_ID"), variable("AWS_SECRET_ACCESS_KEY"), token)
}

fn keys(
    id: Option<String>,
    secret: Option<String>,
    token: Option<String>,
) -> Result<Option<Credentials>, DriverError> {
    let Some(access_key_id) = id else { return Ok(None) };
    let secret_access_key = secret.ok_or_else(|| {
        DriverError::check("the AWS access key has no secret key")
            .hint("set AWS_SECRET_ACCESS_KEY, or `aws_secret_access_key` in the profile")
    })?;
    Ok(Some(Credentials { access_key_id, secret_access_key, token, expiration: None }))
}

fn keys_in(section: &Section) -> Result<Option<Credentials>, DriverError> {
    let get = |key: &str| section.get(key).cloned();
    keys(get("aws_access_key_id"), get("aws_secret_access_key"), get("aws_session_token"))
}

fn no_keys(profile: &str) -> DriverError {
    DriverError::check(format!("there are no keys for the profile `{profile}`"))
        .hint("`aws configure list-profiles` shows the profiles in ~/.aws")
}

impl Chain<'_> {
    fn find(&self) -> Result<Credentials, DriverError> {
        let name = &self.config.profile;
        let mut section = match self.config.section_of(name) {
            Some(section) => section.clone(),
            None if name == "default" => Section::new(),
            None => return Err(no_keys(name)),
        };
        let assumes_role =
            section.contains_key("role_arn") && !section.contains_key("web_identity_token_file");
        if !self.settings.prefers_profile
            && !assumes_role
            && variable("AWS_WEB_IDENTITY_TOKEN_FILE").is_some()
        {
            for key in ["web_identity_token_file", "role_arn", "role_session_name"] {
                section
                    .extend(variable(&format!("AWS_{}", key.to_uppercase())).map(|it| (key.to_owned(), it)));
            }
        }
        let of_host = || self.of_container()?.map_or_else(|| self.of_instance(), |found| Ok(Some(found)));
        self.of_profile(name, &section, 0)?.map_or_else(of_host, |found| Ok(Some(found)))?.ok_or_else(|| {
            DriverError::check("there are no credentials for AWS")
                .hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or write ~/.aws/credentials")
        })
    }

    fn of_profile(
        &self,
        name: &str,
        section: &Section,
        depth: usize,
    ) -> Result<Option<Credentials>, DriverError> {
        let has = |key: &str| section.contains_key(key);
        if let Some(file) = section.get("web_identity_token_file") {
            return self.assume_with_web_identity(section, file).map(Some);
        }
        // These profiles are left to the AWS CLI, because they need a browser or a prompt, and the CLI's session cache.
        if has("sso_account_id") || has("login_session") || has("mfa_serial") && has("role_arn") {
            return process::from_cli(name, self.call).map(Some);
        }
        if has("role_arn") {
            return self.assume(section, &self.source(name, section, depth)?).map(Some);
        }
        match (keys_in(section)?, section.get("credential_process")) {
            (None, Some(command)) => process::from_command(command, self.call).map(Some),
            (found, _) => Ok(found),
        }
    }

    /// The credentials with which a profile's role is assumed.
    fn source(&self, name: &str, section: &Section, depth: usize) -> Result<Credentials, DriverError> {
        let invalid = |problem: &str| DriverError::check(format!("the AWS profile `{name}` {problem}"));
        let found =
            match (section.get("source_profile"), section.get("credential_source").map(String::as_str)) {
                (Some(_), None) if depth == MAX_CHAIN => {
                    return Err(invalid("is in a loop of `source_profile`"));
                }
                (Some(source), None) => {
                    let section = self.config.section_of(source).ok_or_else(|| no_keys(source))?;
                    keys_in(section)?
                        .map_or_else(|| self.of_profile(source, section, depth + 1), |it| Ok(Some(it)))?
                }
                (None, Some("Environment")) => from_variables()?,
                (None, Some("EcsContainer")) => self.of_container()?,
                (None, Some("Ec2InstanceMetadata")) => self.of_instance()?,
                _ => return Err(invalid("needs either `source_profile` or a valid `credential_source`")),
            };
        found.ok_or_else(|| invalid("has a role, and its source has no credentials"))
    }
}
