//! The driver's flags, and the settings of machines that docker-machine created.

use std::path::PathBuf;

use aws_signature::default_endpoint;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use machine_core::driver::DriverError;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::Config;
use crate::own_image::OwnImage;

const REGION: &str = "us-east-1";
pub(crate) const ZONE: &str = "a";

/// The flags of `create`, which are also the stored settings.
#[derive(Args, Default, Serialize, Deserialize)]
#[command(next_help_heading = "Driver amazonec2")]
#[serde(rename_all = "PascalCase", default)]
pub struct AmazonEc2 {
    /// Access key [default: what the AWS CLI would use]
    #[arg(id = "amazonec2-access-key", long, env = "AWS_ACCESS_KEY_ID", value_name = "ID")]
    #[serde(skip_serializing)]
    pub(crate) access_key: Option<String>,
    /// Secret key
    #[arg(id = "amazonec2-secret-key", long, env = "AWS_SECRET_ACCESS_KEY", value_name = "KEY")]
    #[serde(skip_serializing)]
    pub(crate) secret_key: Option<String>,
    /// Session token
    #[arg(id = "amazonec2-session-token", long, env = "AWS_SESSION_TOKEN", value_name = "TOKEN")]
    #[serde(skip_serializing)]
    pub(crate) session_token: Option<String>,
    /// Profile in ~/.aws
    #[arg(id = "amazonec2-profile", long, env = "AWS_PROFILE", value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// Whether the profile was given as a flag, in which case it takes precedence over keys in environment variables.
    #[arg(skip)]
    pub(crate) prefers_profile: bool,
    /// Whether the machine is created for a cluster.
    #[arg(skip)]
    pub(crate) for_cluster: bool,
    /// The name of that cluster, with which the instance is tagged.
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cluster: Option<String>,
    /// Region [default: as for the AWS CLI, else us-east-1]
    #[arg(id = "amazonec2-region", long, env = "AWS_DEFAULT_REGION")]
    #[arg(default_value = REGION, hide_default_value = true, value_name = "REGION")]
    pub(crate) region: String,
    /// Availability zone [default: one that has the instance type]
    #[arg(id = "amazonec2-zone", long, env = "AWS_ZONE")]
    #[arg(default_value = ZONE, hide_default_value = true, value_name = "LETTER")]
    pub(crate) zone: String,
    /// Whether the user named neither a zone nor a subnet, so that `zone` is only the first zone to try.
    #[arg(skip)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) any_zone: bool,
    /// Image [default: the newest Ubuntu 24.04]
    #[arg(id = "amazonec2-ami", long, env = "AWS_AMI", value_name = "ID")]
    pub(crate) ami: Option<String>,
    /// Boot an AMI built from `rmachine image disk`; same as --hostos if no AMI is set
    #[arg(id = "amazonec2-hostos", long)]
    pub(crate) hostos: bool,
    /// The release to upload, in place of `ami`.
    #[arg(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) own_image: Option<OwnImage>,
    /// Instance type, which also determines the image's architecture
    #[arg(id = "amazonec2-instance-type", long, env = "AWS_INSTANCE_TYPE")]
    #[arg(default_value = "t3.micro", value_name = "TYPE")]
    pub(crate) instance_type: String,
    /// VPC [default: the default VPC]
    #[arg(id = "amazonec2-vpc-id", long, env = "AWS_VPC_ID", value_name = "ID")]
    pub(crate) vpc_id: Option<String>,
    /// Subnet [default: a subnet of the VPC in the availability zone]
    #[arg(id = "amazonec2-subnet-id", long, env = "AWS_SUBNET_ID", value_name = "ID")]
    pub(crate) subnet_id: Option<String>,
    /// Shared security group, by name or id; `rm` keeps it [default: one per machine]
    #[arg(id = "amazonec2-security-group", long, env = "AWS_SECURITY_GROUP")]
    #[arg(value_name = "NAME", value_delimiter = ',')]
    pub(crate) security_group: Vec<String>,
    /// Use only the shared security groups, and open no port
    #[arg(id = "amazonec2-security-group-readonly", long, env = "AWS_SECURITY_GROUP_READONLY")]
    pub(crate) security_group_readonly: bool,
    /// Additional port to open to the internet
    #[arg(id = "amazonec2-open-port", long, value_name = "PORT[/udp]", value_delimiter = ',')]
    pub(crate) open_port: Vec<String>,
    /// Tags, as key1,value1,key2,value2
    #[arg(id = "amazonec2-tags", long, env = "AWS_TAGS", value_name = "KEY,VALUE", value_delimiter = ',')]
    pub(crate) tags: Vec<String>,
    /// Root device [default: the image's]
    #[arg(id = "amazonec2-device-name", long, env = "AWS_DEVICE_NAME", value_name = "PATH")]
    pub(crate) device_name: Option<String>,
    /// Size of the root volume
    #[arg(id = "amazonec2-root-size", long, env = "AWS_ROOT_SIZE", default_value = "16", value_name = "GB")]
    pub(crate) root_size: u32,
    /// Type of the root volume
    #[arg(id = "amazonec2-volume-type", long, env = "AWS_VOLUME_TYPE")]
    #[arg(default_value = "gp3", value_name = "TYPE")]
    pub(crate) volume_type: String,
    /// Encrypt the root volume
    #[arg(id = "amazonec2-encrypt-ebs-volume", long)]
    #[arg(alias = "amazonec2-volume-encrypted")]
    pub(crate) encrypt_ebs_volume: bool,
    /// KMS key for the root volume
    #[arg(id = "amazonec2-kms-key", long, value_name = "KEY")]
    #[arg(alias = "amazonec2-volume-kms-key")]
    pub(crate) kms_key: Option<String>,
    /// IAM instance profile
    #[arg(id = "amazonec2-iam-instance-profile", long, env = "AWS_INSTANCE_PROFILE", value_name = "NAME")]
    pub(crate) iam_instance_profile: Option<String>,
    /// User to log in as
    #[arg(id = "amazonec2-ssh-user", long, env = "AWS_SSH_USER")]
    #[arg(default_value = "ubuntu", value_name = "USER")]
    pub(crate) ssh_user: String,
    /// Port of the ssh server
    #[arg(id = "amazonec2-ssh-port", long, env = "AWS_SSH_PORT", default_value = "22", value_name = "PORT")]
    pub(crate) ssh_port: u16,
    /// Private key to log in with [default: a new one]
    #[arg(id = "amazonec2-ssh-keypath", long, env = "AWS_SSH_KEYPATH", value_name = "FILE")]
    pub(crate) ssh_keypath: Option<PathBuf>,
    /// Existing EC2 key pair for --amazonec2-ssh-keypath; `rm` does not delete it
    #[arg(id = "amazonec2-keypair-name", long, env = "AWS_KEYPAIR_NAME", value_name = "NAME")]
    pub(crate) keypair_name: Option<String>,
    /// File with user data for cloud-init
    #[arg(id = "amazonec2-userdata", long, env = "AWS_USERDATA", value_name = "FILE")]
    pub(crate) userdata: Option<PathBuf>,
    /// Request a spot instance
    #[arg(id = "amazonec2-request-spot-instance", long)]
    pub(crate) request_spot_instance: bool,
    /// Maximum spot price per hour; if empty, the on-demand price is the maximum
    #[arg(id = "amazonec2-spot-price", long, default_value = "0.50", value_name = "USD")]
    pub(crate) spot_price: String,
    /// Duration of a spot block
    #[arg(id = "amazonec2-block-duration-minutes", long, value_name = "MINUTES")]
    pub(crate) block_duration_minutes: Option<u32>,
    /// Do not assign a public address
    #[arg(id = "amazonec2-private-address-only", long)]
    pub(crate) private_address_only: bool,
    /// Reach the instance at its private address
    #[arg(id = "amazonec2-use-private-address", long)]
    pub(crate) use_private_address: bool,
    /// Enable detailed CloudWatch monitoring
    #[arg(id = "amazonec2-monitoring", long)]
    pub(crate) monitoring: bool,
    /// Create an EBS-optimized instance
    #[arg(id = "amazonec2-use-ebs-optimized-instance", long)]
    pub(crate) use_ebs_optimized_instance: bool,
    /// Whether metadata service tokens are required or optional
    #[arg(id = "amazonec2-http-tokens", long, default_value = "required", value_name = "MODE")]
    #[arg(alias = "amazonec2-metadata-token")]
    pub(crate) http_tokens: String,
    /// Whether the metadata service is enabled or disabled
    #[arg(id = "amazonec2-http-endpoint", long, default_value = "enabled", value_name = "MODE")]
    pub(crate) http_endpoint: String,
    /// Hop limit of the metadata service; use 2 to let containers reach it
    #[arg(id = "amazonec2-metadata-token-response-hop-limit", long, default_value = "1")]
    #[arg(value_name = "HOPS")]
    pub(crate) metadata_token_response_hop_limit: u8,
    /// Ignored: requests are retried for three minutes
    #[arg(id = "amazonec2-retries", long, value_name = "COUNT", hide = true)]
    #[arg(allow_negative_numbers = true)]
    retries: Option<i32>,
    /// URL or host of the API [default: AWS_ENDPOINT_URL, else the region's]
    #[arg(id = "amazonec2-endpoint", long, env = "AWS_ENDPOINT", value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Allow plain HTTP to the API endpoint
    #[arg(id = "amazonec2-insecure-transport", long, env = "AWS_INSECURE_TRANSPORT")]
    pub(crate) insecure_transport: bool,
    #[arg(skip)]
    #[serde(skip)]
    pub(crate) adopted: Option<Adopted>,
}

/// The resources that docker-machine created, which lack our tags.
pub(crate) struct Adopted {
    pub(crate) instance: Option<String>,
    pub(crate) key_pair: Option<String>,
}

impl AmazonEc2 {
    pub(crate) fn adopt(data: &Value) -> Option<Self> {
        let text = |key: &str| data[key].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let key_pair = if data["ExistingKey"] == true { None } else { text("KeyName") };
        Some(Self {
            adopted: Some(Adopted { instance: text("InstanceId"), key_pair }),
            access_key: text("AccessKey"),
            secret_key: text("SecretKey"),
            session_token: text("SessionToken"),
            region: text("Region")?,
            endpoint: text("Endpoint"),
            insecure_transport: data["DisableSSL"] == true,
            use_private_address: data["UsePrivateIP"] == true || data["PrivateIPOnly"] == true,
            ssh_user: text("SSHUser").unwrap_or_else(|| "ubuntu".into()),
            ssh_port: data["SSHPort"].as_u64()?.try_into().ok()?,
            ..Self::default()
        })
    }

    /// Fills in unset flags from the shared AWS settings. Region and endpoint are then stored with the machine.
    pub(crate) fn apply_shared(&mut self, flags: &ArgMatches) -> Result<(), DriverError> {
        let is_typed =
            |name| flags.value_source(&format!("amazonec2-{name}")) == Some(ValueSource::CommandLine);
        // Keys from environment variables are not stored. Each command reads the variables again as part of the
        // credential chain.
        if !is_typed("access-key") && !is_typed("secret-key") {
            self.access_key = None;
            self.secret_key = None;
        }
        self.session_token.take_if(|_| !is_typed("session-token"));
        self.prefers_profile = is_typed("profile") && self.profile.as_ref().is_some_and(|it| !it.is_empty());
        let config = Config::load(self.profile.as_deref())?;
        if !is_typed("region") || self.region.is_empty() {
            self.region = config.region().unwrap_or_else(|| REGION.into());
        }
        if !self.region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return Err(DriverError::check(format!("`{}` is not a valid region of AWS", self.region)));
        }
        self.endpoint = self.endpoint.take().filter(|url| !url.is_empty()).or_else(|| config.endpoint("ec2"));
        Ok(())
    }

    pub(crate) fn endpoint_url(&self) -> String {
        match &self.endpoint {
            Some(url) if url.contains("://") => url.clone(),
            Some(host) => format!("{}://{host}", if self.insecure_transport { "http" } else { "https" }),
            None => default_endpoint("ec2", &self.region),
        }
    }
}
