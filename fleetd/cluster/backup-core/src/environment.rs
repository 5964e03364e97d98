//! What AWS's usual environment variables mean for a bucket. The caller reads the variables.

use crate::Bucket;

impl Bucket {
    /// Completes a bucket whose access key has come from the environment. The endpoint and the region are those of the
    /// cluster's `present` bucket, or those of the environment if the cluster has none. `variable` returns a variable's
    /// value unless it is unset or empty.
    ///
    /// Fails if the access key is a temporary one.
    pub fn completed(
        mut self,
        present: Option<&Self>,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, String> {
        if let Some(name) =
            ["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"].into_iter().find(|it| variable(it).is_some())
        {
            return Err(format!(
                "{name} is set, so the access key is temporary, but backups need a key that does not expire"
            ));
        }
        if let Some(present) = present {
            self.endpoint.clone_from(&present.endpoint);
            self.region.clone_from(&present.region);
            return Ok(self);
        }
        let ignores_endpoints = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if !ignores_endpoints {
            self.endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        }
        self.region =
            variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")).unwrap_or(self.region);
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket() -> Bucket {
        Bucket::new("s3://b".parse().unwrap(), "id".into(), "secret".into())
    }

    /// Returns the endpoint and the region, given variables as `NAME=VALUE …`.
    fn complete(present: Option<&Bucket>, variables: &str) -> Result<String, String> {
        let variable = |name: &str| {
            variables
                .split(' ')
                .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
                .map(str::to_owned)
        };
        let Bucket { endpoint, region, .. } = bucket().completed(present, variable)?;
        Ok(format!("{} {region}", endpoint.as_deref().unwrap_or("aws")))
    }

    #[test]
    fn the_more_specific_variable_wins() {
        for (variables, expected) in [
            ("", "aws us-east-1"),
            ("AWS_DEFAULT_REGION=b AWS_ENDPOINT_URL=all", "all b"),
            ("AWS_DEFAULT_REGION=b AWS_REGION=a AWS_ENDPOINT_URL=all AWS_ENDPOINT_URL_S3=own", "own a"),
            ("AWS_ENDPOINT_URL=all AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=True", "aws us-east-1"),
        ] {
            assert_eq!(complete(None, variables).unwrap(), expected);
        }
    }

    #[test]
    fn a_new_key_does_not_move_the_backups_to_another_server() {
        assert_eq!(complete(Some(&bucket()), "AWS_REGION=a AWS_ENDPOINT_URL=all").unwrap(), "aws us-east-1");
    }

    #[test]
    fn a_temporary_key_is_refused() {
        for present in [None, Some(&bucket())] {
            assert!(complete(present, "AWS_SESSION_TOKEN=t").unwrap_err().contains("temporary"));
        }
    }
}
