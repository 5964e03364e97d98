//! A mock of EC2 and of the instance metadata service. It models signatures, client tokens, security groups that are in
//! use, and pagination. New resources are unknown at first, and terminated instances stay listed. An instance gets a
//! new public address at each start.

mod images;
mod rules;
mod subnets;

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use crate::habits::{Behaviour, Refusal};
use crate::mock::sha256;
use crate::{Habits, Host, Request, Response, SECRET, Service};

const INSTANCE: &str = "instance";
const KEY: &str = "key-pair";
const GROUP: &str = "security-group";
const IMAGE: &str = "image";
const SNAPSHOT: &str = "snapshot";
const PAGE: usize = 2;
/// The supported filters, each with the attribute that it compares.
const FILTERS: [(&str, &str); 7] = [
    ("name", "name"),
    ("snapshot-id", "snapshotId"),
    ("instance-id", "instanceId"),
    ("group-id", "groupId"),
    ("instance.group-id", "groupId"),
    ("group-name", "groupName"),
    ("vpc-id", "vpcId"),
];

/// The XML of a result, or an error code.
type Outcome = Result<String, &'static str>;

/// A mock of one EC2 account in one region.
#[derive(Default)]
pub struct Ec2Mock {
    /// The parameters of the last `RunInstances`.
    pub last_launch: BTreeMap<String, String>,
    /// How many requests the metadata service rejects with 429 from now on.
    pub throttled_lookups: u32,
    /// How many requests the metadata service has answered.
    pub lookups: u32,
    /// The parameters of the last `RegisterImage`.
    pub last_registration: BTreeMap<String, String>,
    /// The blocks of the last snapshot, by their index.
    pub blocks: BTreeMap<u64, Vec<u8>>,
    /// Whether EBS accepts the first block of a snapshot and then loses it.
    pub loses_a_block: bool,
    /// Whether `DescribeSnapshots` is denied, as under a policy that lacks it.
    pub hides_snapshots: bool,
    /// The habits of the real provider that the mock shows.
    pub habits: Habits,
    /// The subnet of each refused request, by its client token.
    refused_tokens: BTreeMap<String, String>,
    /// Whether `DescribeInstanceTypes` is denied, as under a policy that lacks it.
    hides_types: bool,
    objects: Vec<Object>,
    clock: u64,
}

#[derive(Default)]
struct Object {
    kind: &'static str,
    created: u64,
    attributes: BTreeMap<&'static str, String>,
    tags: BTreeMap<String, String>,
    /// The current and future states, in reverse order.
    states: Vec<&'static str>,
    rules: Vec<rules::Rule>,
    public_key: String,
    /// The user data of an instance with an uploaded image.
    ignition: Option<String>,
    is_arm: bool,
    host: Option<Host>,
}

impl Service for Ec2Mock {
    fn flags(url: &str) -> Vec<String> {
        [
            format!("endpoint={url}"),
            format!("ssh-port={}", Host::SSH_PORT),
            "region=us-east-1".into(),
            "access-key=AKID".into(),
            format!("secret-key={SECRET}"),
        ]
        .map(|flag| format!("--amazonec2-{flag}"))
        .into()
    }

    fn handle(&mut self, request: &Request) -> Response {
        if request.path.starts_with("/latest/") {
            if let Some(left) = self.throttled_lookups.checked_sub(1) {
                self.throttled_lookups = left;
                return Response { status: "429 Too Many Requests".into(), body: String::new() };
            }
            self.lookups += 1;
            return role(request);
        }
        self.clock += 1;
        for object in self.objects.iter_mut().filter(|object| object.states.len() > 1) {
            object.states.pop();
        }
        if request.path.starts_with("/snapshots") {
            return self.handle_ebs(request);
        }
        let root = format!("{}Response", request.field("Action"));
        let namespace = "http://ec2.amazonaws.com/doc/2016-11-15/";
        let is_signed = verify(request, "ec2").ok_or("AuthFailure");
        if is_signed.is_ok()
            && request.field("Action") == "RunInstances"
            && let Some(refusal) = self.refusal(request)
        {
            return error(refusal);
        }
        match is_signed.and_then(|()| self.act(request)) {
            Ok(xml) => Response::ok(format!(
                "<?xml version=\"1.0\"?>\n<{root} xmlns=\"{namespace}\">\n  {xml}\n</{root}>"
            )),
            Err(code) => {
                let status = if code.starts_with("Insufficient") { 500 } else { 400 };
                error(Refusal { status, code, message: "rejected" })
            }
        }
    }

    fn resources(&self) -> Vec<&'static str> {
        self.objects
            .iter()
            .filter(|object| object.states != ["terminated"])
            .map(|object| object.kind)
            .collect()
    }
}

impl Ec2Mock {
    /// Refuses `DescribeInstanceTypes` from now on.
    pub fn hide_types(&mut self) {
        self.hides_types = true;
    }

    fn act(&mut self, request: &Request) -> Outcome {
        let field = |name| request.field(name);
        match field("Action") {
            "DescribeSubnets" => Ok(self.describe_subnets(request)),
            "DescribeImages" if field("Owner.1") == "self" => {
                Ok(self.describe(request, IMAGE, "imagesSet", "item"))
            }
            "DescribeSnapshots" if self.hides_snapshots => Err("UnauthorizedOperation"),
            "DescribeSnapshots" => Ok(self.describe(request, SNAPSHOT, "snapshotSet", "item")),
            "RegisterImage" => self.register(request),
            "DeregisterImage" => {
                self.find(IMAGE, "imageId", field("ImageId")).ok_or("InvalidAMIID.Unavailable")?;
                Ok(self.delete(IMAGE, "imageId", field("ImageId")))
            }
            "DeleteSnapshot" => match self.find(IMAGE, "snapshotId", field("SnapshotId")) {
                Some(_) => Err("InvalidSnapshot.InUse"),
                None => Ok(self.delete(SNAPSHOT, "snapshotId", field("SnapshotId"))),
            },
            "DescribeImages" => {
                let is_arm = [field("Filter.1.Value.1"), field("ImageId.1")].concat().contains("-arm64-");
                Ok(xml("imagesSet", &["2025", "2026", "2024"].map(|year| image(year, is_arm)).concat()))
            }
            "DescribeInstanceTypes" if self.hides_types => Err("UnauthorizedOperation"),
            "DescribeInstanceTypes" => {
                let names: &[&str] = match field("InstanceType.1") {
                    "t4g.small" | "future.large" => &["arm64"],
                    "mac2.metal" => &["arm64_mac"],
                    "t3.tiny" => return Err("InvalidInstanceType"),
                    _ => &["i386", "x86_64"],
                };
                let items: String = names.iter().map(|name| xml("item", name)).collect();
                Ok(xml("instanceTypeSet/item/processorInfo/supportedArchitectures", &items))
            }
            "DescribeInstances" => {
                Ok(self.describe(request, INSTANCE, "reservationSet", "item/instancesSet/item"))
            }
            "DescribeKeyPairs" => Ok(self.describe(request, KEY, "keySet", "item")),
            "DescribeSecurityGroups" => Ok(self.describe(request, GROUP, "securityGroupInfo", "item")),
            "ImportKeyPair" => {
                let key = self
                    .add(request, KEY, ("keyName", field("KeyName")))
                    .ok_or("InvalidKeyPair.Duplicate")?;
                key.public_key =
                    String::from_utf8_lossy(&STANDARD.decode(field("PublicKeyMaterial")).expect("base64"))
                        .into();
                Ok(key.xml())
            }
            "CreateSecurityGroup" => {
                let group = self
                    .add(request, GROUP, ("groupName", field("GroupName")))
                    .ok_or("InvalidGroup.Duplicate")?;
                group
                    .attributes
                    .extend([("groupId", format!("sg-{}", group.created)), ("vpcId", field("VpcId").into())]);
                Ok(xml("groupId", &group.attributes["groupId"]))
            }
            "AuthorizeSecurityGroupIngress"
            | "RevokeSecurityGroupIngress"
            | "UpdateSecurityGroupRuleDescriptionsIngress" => self.change_rules(request),
            "ModifyInstanceAttribute" => Ok(xml("return", "true")),
            "DeleteKeyPair" => Ok(self.delete(KEY, "keyName", field("KeyName"))),
            "DeleteSecurityGroup" => match self.find(INSTANCE, "groupId", field("GroupId")) {
                Some(user) if user.states != ["terminated"] => Err("DependencyViolation"),
                _ => Ok(self.delete(GROUP, "groupId", field("GroupId"))),
            },
            "RunInstances" => self.launch(request),
            action => self
                .find(INSTANCE, "instanceId", field("InstanceId.1"))
                .ok_or("InvalidInstanceID.NotFound")?
                .change(action),
        }
    }

    /// Returns the refusal of a `RunInstances`, if one of the mock's habits has one.
    fn refusal(&mut self, request: &Request) -> Option<Refusal> {
        // A request is not counted while it would fail because its new key or group is still unknown.
        self.find(GROUP, "groupId", request.field("NetworkInterface.1.SecurityGroupId.1"))?;
        self.find(KEY, "keyName", request.field("KeyName"))?;
        let token = request.field("ClientToken");
        let subnet = request.field("NetworkInterface.1.SubnetId");
        let is_reused = self.refused_tokens.get(token).is_some_and(|earlier| earlier != subnet);
        if is_reused && self.habits.has(Behaviour::RemembersRefusedTokens) {
            return Some(Refusal { status: 400, code: "IdempotentParameterMismatch", message: "rejected" });
        }
        let refusal = self.habits.refusal(subnets::zone_of(subnet)?)?;
        self.refused_tokens.insert(token.into(), subnet.into());
        Some(refusal)
    }

    /// Launches an instance. The instance type `none.large` has no capacity.
    fn launch(&mut self, request: &Request) -> Outcome {
        if request.field("InstanceType") == "none.large" {
            return Err("InsufficientInstanceCapacity");
        }
        let zone = subnets::zone_of(request.field("NetworkInterface.1.SubnetId"))
            .ok_or("InvalidSubnetID.NotFound")?;
        let group = request.field("NetworkInterface.1.SecurityGroupId.1");
        self.find(GROUP, "groupId", group).ok_or("InvalidGroup.NotFound")?;
        let key = self
            .find(KEY, "keyName", request.field("KeyName"))
            .ok_or("InvalidKeyPair.NotFound")?
            .public_key
            .clone();
        let ignition = match self.find(IMAGE, "imageId", request.field("ImageId")) {
            Some(image) if image.states != ["available"] => return Err("InvalidAMIID.Pending"),
            Some(_) => String::from_utf8(STANDARD.decode(request.field("UserData")).expect("base64")).ok(),
            None => None,
        };
        self.last_launch = request.fields.clone();
        let token = request.fields.get("ClientToken").cloned().unwrap_or_else(|| self.clock.to_string());
        let Some(instance) = self.add(request, INSTANCE, ("clientToken", &token)) else {
            return Ok(String::new());
        };
        let id = format!("i-{}", instance.created);
        instance.attributes.extend([
            ("instanceId", id),
            ("groupId", group.into()),
            ("vpcId", "vpc-1".into()),
            ("placement/availabilityZone", zone.into()),
            ("privateIpAddress", "172.31.0.5".into()),
        ]);
        instance.public_key = key;
        instance.states = vec!["stopped"];
        instance.ignition = ignition;
        instance.is_arm = request.field("ImageId").starts_with("ami-arm64");
        instance.change("StartInstances")
    }

    /// Adds a resource with the attribute `name` set to `value`. Returns `None` if a resource of the same kind already
    /// has that value.
    fn add(
        &mut self,
        request: &Request,
        kind: &'static str,
        (name, value): (&'static str, &str),
    ) -> Option<&mut Object> {
        if self.objects.iter().any(|object| object.is(kind, name, value)) {
            return None;
        }
        let tag =
            |index: u32, part| request.fields.get(&format!("TagSpecification.1.Tag.{index}.{part}")).cloned();
        let tags = (1..).map_while(|index| tag(index, "Key").zip(tag(index, "Value"))).collect();
        self.objects.push(Object {
            kind,
            created: self.clock,
            attributes: [(name, value.into())].into(),
            tags,
            ..Object::default()
        });
        self.objects.last_mut()
    }

    fn visible(&mut self) -> impl Iterator<Item = &mut Object> {
        let clock = self.clock;
        self.objects.iter_mut().filter(move |object| object.created + 1 < clock)
    }

    fn find(&mut self, kind: &str, name: &str, value: &str) -> Option<&mut Object> {
        self.visible().find(|object| object.is(kind, name, value))
    }

    fn delete(&mut self, kind: &str, name: &str, value: &str) -> String {
        self.objects.retain(|object| !object.is(kind, name, value));
        xml("return", "true")
    }

    fn describe(&mut self, request: &Request, kind: &str, set: &str, item: &str) -> String {
        let filters = request.filters();
        let found = self
            .visible()
            .filter(|it| it.kind == kind && filters.iter().all(|(name, value)| it.matches(name, value)));
        let skip = request.field("NextToken").parse().unwrap_or(0);
        let items: Vec<String> = found.skip(skip).map(|object| xml(item, &object.xml())).collect();
        let next = if items.len() > PAGE { (skip + PAGE).to_string() } else { String::new() };
        xml(set, &items[..items.len().min(PAGE)].concat()) + &xml("nextToken", &next)
    }
}

impl Object {
    fn is(&self, kind: &str, name: &str, value: &str) -> bool {
        self.kind == kind && self.attributes.get(name).is_some_and(|own| own == value)
    }

    fn matches(&self, filter: &str, value: &String) -> bool {
        match filter.strip_prefix("tag:") {
            Some(key) => self.tags.get(key) == Some(value),
            None if filter == "tag-key" => self.tags.contains_key(value),
            None => {
                self.is(self.kind, FILTERS.iter().find(|it| it.0 == filter).expect("a known filter").1, value)
            }
        }
    }

    fn change(&mut self, action: &str) -> Outcome {
        let (during, after) = match (action, self.states.as_slice()) {
            ("RebootInstances", _) | ("TerminateInstances", ["terminated", ..]) => return Ok(String::new()),
            ("StartInstances", ["stopped"]) => ("pending", "running"),
            ("StopInstances", ["running"] | ["stopped", ..]) => ("stopping", "stopped"),
            ("TerminateInstances", _) => ("shutting-down", "terminated"),
            _ => return Err("IncorrectInstanceState"),
        };
        self.states = vec![after, during, during, during];
        self.host = (after == "running").then(|| match &self.ignition {
            Some(config) => Host::boot(Host::random_address(), config),
            None => Host::start("ubuntu", &self.public_key).on_arm(self.is_arm),
        });
        Ok(xml("instancesSet/item", &self.xml()))
    }

    fn xml(&self) -> String {
        let pair = |names: [&str; 2], a: &str, b: &str| xml("item", &(xml(names[0], a) + &xml(names[1], b)));
        let tags: String = self.tags.iter().map(|(key, value)| pair(["key", "value"], key, value)).collect();
        let rules: String = self.rules.iter().map(rules::Rule::xml).collect();
        let mut parts = vec![xml("tagSet", &tags), xml("ipPermissions", &rules)];
        parts.extend(self.attributes.iter().map(|(name, value)| match (self.kind, *name) {
            (INSTANCE, "groupId") => xml("groupSet/item/groupId", value),
            _ => xml(name, value),
        }));
        let element = match self.kind {
            IMAGE => "imageState",
            SNAPSHOT => "status",
            _ => "instanceState/name",
        };
        parts.extend(self.states.last().map(|state| xml(element, state)));
        parts.extend(self.host.as_ref().map(|host| xml("ipAddress", &host.address.to_string())));
        parts.join("\n")
    }
}

fn error(Refusal { status, code, message }: Refusal) -> Response {
    let body = xml("Response/Errors/Error", &(xml("Code", code) + &xml("Message", message)));
    Response { status: format!("{status} Error"), body }
}

/// Nests `contents` in the elements of `path`.
fn xml(path: &str, contents: &str) -> String {
    path.rsplit('/').fold(contents.into(), |inner, name| format!("<{name}>{inner}</{name}>"))
}

fn image(year: &str, is_arm: bool) -> String {
    let (prefix, architecture) = if is_arm { ("ami-arm64", "arm64") } else { ("ami", "x86_64") };
    let fields = [
        ("imageId", &*format!("{prefix}-{year}")),
        ("creationDate", year),
        ("architecture", architecture),
        ("rootDeviceName", "/dev/sda1"),
    ]
    .map(|(name, value)| xml(name, value));
    xml("item", &fields.concat())
}

/// Verifies a request's signature by recomputing it from the received request.
fn verify(request: &Request, service: &str) -> Option<()> {
    let part =
        |name: &str| request.header("authorization").split([' ', ',']).find_map(|it| it.strip_prefix(name));
    let names = part("SignedHeaders=")?;
    let (id, scope) = part("Credential=")?.split_once('/')?;
    let headers: Vec<String> =
        names.split(';').map(|name| format!("{name}:{}", request.header(name))).collect();
    let payload = if request.method == "PUT" { "UNSIGNED-PAYLOAD".into() } else { sha256(&request.body) };
    let canonical =
        [request.method.as_str(), &request.path, "", &headers.join("\n"), "", names, &payload].join("\n");
    let text =
        ["AWS4-HMAC-SHA256", request.header("x-amz-date"), scope, &sha256(canonical.as_bytes())].join("\n");
    let mut key = hmac::Key::new(hmac::HMAC_SHA256, format!("AWS4{SECRET}").as_bytes());
    for step in [request.header("x-amz-date").get(..8)?, "us-east-1", service, "aws4_request"] {
        key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, step.as_bytes()).as_ref());
    }
    (id == "AKID" || request.header("x-amz-security-token") == "of-the-role").then_some(())?;
    hmac::verify(&key, text.as_bytes(), &hex::decode(part("Signature=")?).ok()?).ok()
}

fn role(request: &Request) -> Response {
    match request.path.rsplit('/').next() {
        Some("token") if request.method == "PUT" => Response::ok("session"),
        _ if request.header("x-aws-ec2-metadata-token") != "session"
            && request.header("authorization") != "pod" =>
        {
            Response { status: "401 Unauthorized".into(), body: String::new() }
        }
        Some("runner") => Response::ok(
            serde_json::json!({ "AccessKeyId": "ASIA", "SecretAccessKey": SECRET, "Token": "of-the-role" }),
        ),
        _ => Response::ok("runner"),
    }
}
