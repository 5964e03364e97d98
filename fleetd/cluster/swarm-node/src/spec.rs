//! Defaults and checks of a swarm's settings.

use std::net::Ipv4Addr;
use std::time::SystemTime;

use fleet_join::Authority;
use swarm_api::{ApiError, CaConfig, Nanos, SECOND, Swarm, SwarmSpec};
use time::OffsetDateTime;

use crate::wire::EntryRequest;

/// How long certificates of nodes are valid unless the spec says otherwise.
pub const DEFAULT_CERT_EXPIRY: Nanos = 90 * 24 * HOUR;
const HOUR: Nanos = 3600 * SECOND;

/// The swarm that `init` asks for.
///
/// # Errors
/// Fails if a setting is invalid.
pub fn new_swarm(request: &EntryRequest) -> Result<Swarm, ApiError> {
    let mut spec = complete(request.spec.clone())?;
    spec.encryption_config.auto_lock_managers |= request.auto_lock_managers;
    let mut subnet_size = request.subnet_size;
    let mut data_path_port = request.data_path_port;
    default(&mut subnet_size, 24);
    default(&mut data_path_port, 4789);
    if !(1024..=49151).contains(&data_path_port) {
        return Err(ApiError::bad_request(format!(
            "Datapath port number is not in valid range (1024-49151) : {data_path_port}"
        )));
    }
    // Docker shows the default pool if the request omits the list, and no pool if the list is empty.
    let pools = request.default_addr_pool.clone().unwrap_or_else(|| vec!["10.0.0.0/8".into()]);
    check_pools(&pools, subnet_size).map_err(ApiError::bad_request)?;
    let now = SystemTime::now().into();
    Ok(Swarm {
        id: crate::new_id(),
        created_at: now,
        updated_at: now,
        spec,
        default_addr_pool: Some(pools).filter(|pools| !pools.is_empty()),
        subnet_size,
        data_path_port,
        ..Swarm::default()
    })
}

/// Returns the spec after `init --force-new-cluster`. Settings in the request override the stored settings. The CA is
/// not changed.
///
/// # Errors
/// Fails if a setting is invalid.
pub fn merge(request: &EntryRequest, stored: SwarmSpec) -> Result<SwarmSpec, ApiError> {
    let mut spec = request.spec.clone();
    spec.ca_config.force_rotate = stored.ca_config.force_rotate;
    spec.encryption_config.auto_lock_managers |= request.auto_lock_managers;
    default(&mut spec.labels, stored.labels);
    default(&mut spec.orchestration, stored.orchestration);
    default(&mut spec.raft.snapshot_interval, stored.raft.snapshot_interval);
    default(&mut spec.raft.keep_old_snapshots, stored.raft.keep_old_snapshots);
    default(&mut spec.raft.log_entries_for_slow_followers, stored.raft.log_entries_for_slow_followers);
    default(&mut spec.raft.election_tick, stored.raft.election_tick);
    default(&mut spec.raft.heartbeat_tick, stored.raft.heartbeat_tick);
    default(&mut spec.dispatcher, stored.dispatcher);
    default(&mut spec.ca_config.node_cert_expiry, stored.ca_config.node_cert_expiry);
    default(&mut spec.task_defaults, stored.task_defaults);
    default(&mut spec.encryption_config, stored.encryption_config);
    complete(spec)
}

fn check_pools(pools: &[String], subnet_size: u32) -> Result<(), String> {
    if subnet_size > 29 || pools.is_empty() && subnet_size < 8 {
        return Err(format!("subnet size is out of range: {subnet_size}"));
    }
    for pool in pools {
        let parts = pool.split_once('/').filter(|(address, _)| address.parse::<Ipv4Addr>().is_ok());
        let prefix = parts.and_then(|(_, prefix)| prefix.parse::<u32>().ok()).filter(|it| *it <= 32);
        if prefix.ok_or_else(|| format!("invalid base pool {pool}: invalid CIDR address: {pool}"))?
            > subnet_size
        {
            return Err(format!("invalid CIDR: {pool:?}. Subnet size is too small for pool: {subnet_size}"));
        }
    }
    Ok(())
}

/// Prepares a spec for storage: replaces zero values with defaults, and removes the CA's certificate and key.
///
/// # Errors
/// Fails if a setting is invalid.
pub fn complete(mut spec: SwarmSpec) -> Result<SwarmSpec, ApiError> {
    default(&mut spec.name, "default".into());
    default(&mut spec.orchestration.task_history_retention_limit, Some(5));
    default(&mut spec.raft.snapshot_interval, 10_000);
    default(&mut spec.raft.keep_old_snapshots, Some(0));
    default(&mut spec.raft.log_entries_for_slow_followers, 500);
    default(&mut spec.raft.election_tick, 10);
    default(&mut spec.raft.heartbeat_tick, 1);
    default(&mut spec.dispatcher.heartbeat_period, 5 * SECOND);
    default(&mut spec.ca_config.node_cert_expiry, DEFAULT_CERT_EXPIRY);
    spec.ca_config.signing_ca_cert.clear();
    spec.ca_config.signing_ca_key.clear();
    if spec.name != "default" {
        Err(ApiError::bad_request("swarm spec must be named \"default\""))
    } else if spec.ca_config.node_cert_expiry < HOUR {
        Err(ApiError::invalid("minimum certificate expiry time is: 1h0m0s"))
    } else if spec.dispatcher.heartbeat_period < 0 {
        Err(ApiError::invalid("heartbeat time period cannot be a negative duration"))
    } else if !spec.ca_config.external_cas.is_empty() {
        Err(ApiError::unsupported(
            "external CAs are not supported; to use your own root: docker swarm ca --rotate --ca-cert FILE --ca-key FILE",
        ))
    } else {
        Ok(spec)
    }
}

fn default<T: Default + PartialEq>(field: &mut T, value: T) {
    if *field == T::default() {
        *field = value;
    }
}

/// Returns the CA that the user supplied, or else a new CA.
///
/// # Errors
/// The user's CA cannot sign certificates and revocation lists.
pub fn authority(config: &CaConfig) -> Result<Authority, ApiError> {
    let now = OffsetDateTime::now_utc();
    if config.signing_ca_cert.is_empty() && config.signing_ca_key.is_empty() {
        return Authority::create(&crate::new_id(), now).map_err(|error| ApiError::new(500, error));
    }
    let authority = Authority::load(&config.signing_ca_cert, &config.signing_ca_key).map_err(|error| {
        ApiError::invalid(format!("{error}; give the certificate and its key in PEM form, the key as PKCS #8 (openssl pkcs8 -topk8 -nocrypt)"))
    })?;
    let is_valid_ca = x509_parser::pem::parse_x509_pem(authority.pair().cert.as_bytes())
        .is_ok_and(|(_, pem)| pem.parse_x509().is_ok_and(|it| it.is_ca() && it.validity().is_valid()));
    if !is_valid_ca || authority.revocation_list(&[], 0, now).is_err() {
        return Err(ApiError::invalid(
            "the root certificate must be valid now, and a CA's that may sign certificates and revocation lists",
        ));
    }
    Ok(authority)
}
