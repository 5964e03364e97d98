//! Credentials, regions and CAs resolve as in the providers' own tools. Every endpoint is a mock on loopback.

use std::process::Command;

use machine_testbed::{DigitalOceanMock, Ec2Mock, HetznerMock, Mock, SECRET};

use super::Home;

const LIST: &str = "gc -d amazonec2";

impl Home {
    fn write(&self, name: &str, text: &str) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), text).unwrap();
    }

    /// Sets the environment variables to `variables`, plus those that point every AWS service to `mock`.
    fn with_aws(&mut self, mock: &Mock<Ec2Mock>, variables: &[(&'static str, &str)]) -> &Self {
        let endpoints =
            ["AWS_ENDPOINT_URL", "AWS_EC2_METADATA_SERVICE_ENDPOINT"].map(|name| (name, &*mock.url));
        self.variables =
            endpoints.iter().chain(variables).map(|(name, value)| (*name, (*value).into())).collect();
        self
    }
}

#[test]
fn aws_profiles_and_regions_rank_as_in_the_aws_cli() {
    let mut home = Home::new();
    let mock = Mock::<Ec2Mock>::start();
    home.with_aws(&mock, &[]).fails(LIST, 3, "there are no credentials for AWS");
    let keys = format!("\u{feff}[ci]\r\naws_access_key_id = AKID\r\naws_secret_access_key = {SECRET}\r\n");
    home.write(".aws/credentials", &keys);
    let json = format!(r#"{{"Version": 1, "AccessKeyId": "AKID", "SecretAccessKey": "{SECRET}"}}"#);
    let config = format!(
        "[default]\ncredential_process = echo '{json}'\n[profile far]\nregion = eu-west-3\n\
         credential_process = echo '{json}'\n[profile loop]\nrole_arn = x\nsource_profile = loop\n\
         [profile sso]\nsso_account_id = 1\n"
    );
    home.write(".aws/config", &config);
    home.ok(LIST);
    for (profile, error) in
        [("other", "no keys for the profile `other`"), ("loop", "loop of"), ("sso", "aws sso login")]
    {
        home.fails(&format!("{LIST} --amazonec2-profile {profile}"), 3, error);
    }

    let wrong = [("AWS_ACCESS_KEY_ID", "AKID"), ("AWS_SECRET_ACCESS_KEY", "wrong"), ("AWS_PROFILE", "ci")];
    home.with_aws(&mock, &wrong).fails(LIST, 1, "AuthFailure");
    home.ok(&format!("{LIST} --amazonec2-profile ci"));

    // The mock serves us-east-1 only, so each create ends after it has named its region.
    let variables =
        [("AWS_PROFILE", "far"), ("AWS_DEFAULT_REGION", "eu-west-2"), ("AWS_REGION", "eu-west-1")];
    for (count, region) in [(1, "eu-west-3"), (2, "eu-west-2"), (3, "eu-west-1")] {
        let output = home.with_aws(&mock, &variables[..count]).run("create -d amazonec2 a");
        assert_eq!(output.code, 3);
        assert!(output.out.contains(&format!("region {region}")));
    }
    home.ok(&format!("{LIST} --amazonec2-region us-east-1"));
}

#[test]
fn a_role_is_looked_up_once_and_despite_throttling() {
    let mut home = Home::new();
    let mock = Mock::<Ec2Mock>::start();
    mock.world().service.throttled_lookups = 1;
    home.with_aws(&mock, &[("AWS_EC2_METADATA_DISABLED", "false"), ("AWS_ROOT_SIZE", "")]).ok(LIST);
    assert_eq!(mock.world().service.lookups, 3, "the token, the role's name, its keys");

    let url = format!("{}/latest/runner", mock.url);
    let variables =
        [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*url), ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token")];
    home.write("token", "another");
    home.with_aws(&mock, &variables).fails(LIST, 1, "container credentials: GET: Unauthorized (401)");
    home.write("token", "pod\n");
    home.ok(LIST);
}

#[test]
#[ignore = "needs openssl: `cargo xtask test` provides for it"]
fn a_private_ca_is_trusted_when_it_is_named() {
    let mut home = Home::new();
    let (mock, ca) = Mock::<Ec2Mock>::start_with_ca();
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mock".split(' '));
    openssl.args("-addext subjectAltName=IP:127.0.0.1 -keyout own.key -out own.pem".split(' '));
    assert!(openssl.current_dir(home.path("")).output().unwrap().status.success());
    let [cert, key] = ["own.pem", "own.key"].map(|file| crate::read(&home.path(file)));
    let self_signed = Mock::<Ec2Mock>::start_with_certificate(&cert, &key);
    home.write("ca.pem", &ca);
    for (mock, right, wrong) in [(&mock, "ca.pem", "own.pem"), (&self_signed, "own.pem", "ca.pem")] {
        let list = format!("{LIST} {}", mock.flags().join(" "));
        for variable in ["SSL_CERT_FILE", "AWS_CA_BUNDLE"] {
            home.with_aws(mock, &[(variable, wrong)]).fails(&list, 1, "name a private CA with AWS_CA_BUNDLE");
            home.with_aws(mock, &[(variable, right)]).ok(&list);
        }
    }
}

#[test]
fn tokens_come_from_the_contexts_of_hcloud_and_doctl() {
    let mut home = Home::new();
    let hetzner = Mock::<HetznerMock>::start();
    let digitalocean = Mock::<DigitalOceanMock>::start();
    let context = |name, token| format!("[[contexts]]\nname = '{name}'\ntoken = '{token}'\n");
    home.write(
        ".config/hcloud/cli.toml",
        &format!("active_context = 'b'\n{}{}", context("a", "x"), context("b", SECRET)),
    );
    home.write(
        ".config/doctl/config.yaml",
        &format!("access-token: x\ncontext: b\nauth-contexts:\n  b: {SECRET}\n"),
    );
    for (list, variable, other) in [
        (format!("gc -d hetzner --hetzner-endpoint {}/v1", hetzner.url), "HCLOUD_CONTEXT", "a"),
        (
            format!("gc -d digitalocean --digitalocean-endpoint {}", digitalocean.url),
            "DIGITALOCEAN_CONTEXT",
            "default",
        ),
    ] {
        home.ok(&list);
        home.variables.push((variable, other.into()));
        home.fails(&list, 1, "(401)");
    }
}
