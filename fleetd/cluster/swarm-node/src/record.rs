//! The swarm's settings and keys, and the rotation of its root certificate.
//!
//! A rotation has three steps. Each begins once every node has reported the previous step, so that any two nodes accept
//! each other at all times:
//!
//! | roots (the first signs) | nodes |
//! | --- | --- |
//! | old, new | trust both |
//! | new, old | renew their certificates |
//! | new | drop the old root |
//!
//! This needs no cross-signing.

use anyhow::{Context as _, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use fleet_join::Authority;
use serde::{Deserialize, Serialize};
use swarm_api::{Swarm, TlsInfo};

use crate::{Key, fingerprint};

const DATA_KEY: &str = "the data key";
const UNLOCK_KEY: &str = "the unlock key";
const ROOT_KEY: &str = "the root's key";

/// The settings and keys that managers share. The keys can be read only with a CA's private key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// The swarm as the API shows it, without tokens. `TLSInfo` describes the old root until a rotation is complete.
    pub swarm: Swarm,
    /// Whether `docker swarm init`, rather than rmachine, created the swarm.
    pub standalone: bool,
    roots: Vec<Root>,
    /// The unlock key, sealed under the data key.
    unlock_key: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Root {
    certificate: String,
    /// The data key, sealed under this root's private key.
    data_key: String,
    /// This root's private key, sealed under the data key. It is present only during a rotation.
    private_key: Option<String>,
}

/// A node's progress in a root rotation. Certificates are identified by their [`fingerprint`]s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustReport {
    pub roots: Vec<String>,
    pub issuer: String,
}

impl Root {
    fn new(authority: &Authority, data_key: &Key, with_private_key: bool) -> Self {
        Self {
            certificate: authority.pair().cert.clone(),
            data_key: Key::of(authority).seal_text(DATA_KEY, &data_key.text()),
            private_key: with_private_key.then(|| data_key.seal_text(ROOT_KEY, &authority.pair().key)),
        }
    }
}

impl Record {
    /// Creates the record of a new swarm, with a new data key.
    #[must_use]
    pub fn new(mut swarm: Swarm, authority: &Authority, standalone: bool) -> Self {
        let data_key = Key::random();
        swarm.tls_info = tls_info(&authority.pair().cert);
        let mut record =
            Self { swarm, standalone, roots: vec![Root::new(authority, &data_key, false)], unlock_key: None };
        record.update_unlock_key(&data_key, false);
        record
    }

    /// The trusted root certificates; the first one signs.
    #[must_use]
    pub fn roots(&self) -> Vec<String> {
        self.roots.iter().map(|root| root.certificate.clone()).collect()
    }

    /// The key that seals secrets.
    ///
    /// # Errors
    /// The CA does not belong to this swarm.
    pub fn data_key(&self, own: &Authority) -> Result<Key> {
        let root = self.roots.iter().find(|root| root.certificate == own.pair().cert);
        let root =
            root.context("the swarm's data belongs to another certificate authority than this manager's")?;
        Key::parse(&Key::of(own).open_text(DATA_KEY, &root.data_key)?).context("the data key is damaged")
    }

    /// Returns the CA, with its private key, of each certificate in [`Record::roots`]. The list is never empty. `own`
    /// is the CA that the caller holds, and must be one of them.
    ///
    /// # Errors
    /// The CA `own` does not belong to this swarm.
    pub fn authorities(&self, own: &Authority) -> Result<Vec<Authority>> {
        let data_key = self.data_key(own)?;
        let load = |root: &Root| {
            let key = root.private_key.as_ref().map(|it| data_key.open_text(ROOT_KEY, it)).transpose()?;
            Ok(Authority::load(&root.certificate, key.as_ref().unwrap_or(&own.pair().key))?)
        };
        self.roots.iter().map(load).collect()
    }

    /// Returns the key with which managers lock their credentials, if autolock is on.
    ///
    /// # Errors
    /// Fails if the data key belongs to another swarm.
    pub fn unlock_key(&self, data_key: &Key) -> Result<Option<Key>> {
        let open = |sealed| {
            Key::parse(&data_key.open_text(UNLOCK_KEY, sealed)?).context("the unlock key is damaged")
        };
        self.unlock_key.as_deref().map(open).transpose()
    }

    /// Makes the unlock key match the swarm's autolock setting. With autolock, a new key is created if there is none or
    /// if `rotate` is set. Without autolock, the key is dropped.
    pub fn update_unlock_key(&mut self, data_key: &Key, rotate: bool) {
        if !self.swarm.spec.encryption_config.auto_lock_managers {
            self.unlock_key = None;
        } else if rotate || self.unlock_key.is_none() {
            self.unlock_key = Some(data_key.seal_text(UNLOCK_KEY, &Key::random().text()));
        }
    }

    /// Begins a rotation, unless `new` is a root already.
    ///
    /// # Errors
    /// A rotation is in progress, or the two roots are indistinguishable.
    pub fn begin_rotation(&mut self, old: &Authority, new: &Authority) -> Result<()> {
        if self.roots().contains(&new.pair().cert) {
            return Ok(());
        }
        if self.swarm.root_rotation_in_progress {
            bail!(
                "a root rotation is in progress; it waits for every node, so start or remove those that are down"
            );
        }
        // Revocation lists are matched to their root by its subject.
        if tls_info(&new.pair().cert).cert_issuer_subject == self.swarm.tls_info.cert_issuer_subject {
            bail!("the new root certificate needs another subject than the present one");
        }
        let data_key = self.data_key(old)?;
        self.roots = [old, new].map(|authority| Root::new(authority, &data_key, true)).into();
        self.swarm.root_rotation_in_progress = true;
        Ok(())
    }

    /// Makes `new` the only root immediately, and keeps the data key. This is used to restore a backup after the
    /// cluster's nodes have rotated to `new`.
    ///
    /// # Errors
    /// Fails if `old` is not a CA of this record.
    pub fn replace_root(&mut self, old: &Authority, new: &Authority) -> Result<()> {
        let data_key = self.data_key(old)?;
        self.seal_under(new, &data_key);
        Ok(())
    }

    /// Makes `new` the only root at once, for a caller that has the swarm's data key but not its CA.
    pub fn seal_under(&mut self, new: &Authority, data_key: &Key) {
        self.roots = vec![Root::new(new, data_key, false)];
        self.swarm.tls_info = tls_info(&new.pair().cert);
        self.swarm.root_rotation_in_progress = false;
    }

    /// Replaces the data key, and returns the [link](crate::data_keys) to the former one.
    ///
    /// # Errors
    /// Fails if `own` is not the only root. The holder of an outgoing root must not get the new key.
    pub fn replace_data_key(&mut self, own: &Authority) -> Result<String> {
        if self.roots.len() > 1 {
            bail!("a root rotation is in progress");
        }
        let old = self.data_key(own)?;
        let new = Key::random();
        self.unlock_key = self.unlock_key(&old)?.map(|key| new.seal_text(UNLOCK_KEY, &key.text()));
        self.roots = vec![Root::new(own, &new, false)];
        Ok(crate::data_keys::link(&new.text(), &old.text()))
    }

    /// Advances the root rotation by one step if the reports of all nodes allow it. Returns whether the rotation
    /// advanced.
    pub fn advance_rotation(&mut self, reports: &[TrustReport]) -> bool {
        let prints: Vec<String> = self.roots.iter().map(|root| fingerprint(&root.certificate)).collect();
        if prints.len() < 2 || reports.iter().any(|it| it.roots != prints || it.issuer != prints[0]) {
            return false;
        }
        if self.roots[0].certificate == self.swarm.tls_info.trust_root {
            self.roots.reverse();
        } else {
            self.roots.truncate(1);
            self.roots[0].private_key = None;
            self.swarm.tls_info = tls_info(&self.roots[0].certificate);
            self.swarm.root_rotation_in_progress = false;
        }
        true
    }
}

fn tls_info(root: &str) -> TlsInfo {
    let mut info = TlsInfo { trust_root: root.to_owned(), ..TlsInfo::default() };
    if let Ok((_, pem)) = x509_parser::pem::parse_x509_pem(root.as_bytes())
        && let Ok(certificate) = pem.parse_x509()
    {
        info.cert_issuer_subject = BASE64.encode(certificate.subject().as_raw());
        info.cert_issuer_public_key = BASE64.encode(certificate.public_key().raw);
    }
    info
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_waits_for_every_node_and_keeps_the_data_key() {
        let [old, new, third] = [(); 3].map(|()| crate::spec::authority(&Default::default()).unwrap());
        let print = |it: &Authority| fingerprint(&it.pair().cert);
        let report = |roots: [&Authority; 2], issuer| TrustReport {
            roots: roots.map(print).into(),
            issuer: print(issuer),
        };
        let mut record = Record::new(Swarm::default(), &old, true);
        let data_key = record.data_key(&old).unwrap();
        record.begin_rotation(&old, &new).unwrap();
        assert!(record.begin_rotation(&old, &third).is_err());
        assert!(!record.advance_rotation(&[report([&old, &new], &old), TrustReport::default()]));
        assert!(record.advance_rotation(&[report([&old, &new], &old)]));
        assert_eq!(record.authorities(&old).unwrap()[0].pair(), new.pair());
        assert!(!record.advance_rotation(&[report([&new, &old], &old)]));
        assert!(record.advance_rotation(&[report([&new, &old], &new)]));
        assert!(record.data_key(&new).unwrap() == data_key && record.data_key(&old).is_err());
        assert!(!record.swarm.root_rotation_in_progress && record.roots[0].private_key.is_none());
    }

    #[test]
    fn a_new_data_key_keeps_the_unlock_key_and_leads_to_the_former_key() {
        let [own, next] = [(); 2].map(|()| crate::spec::authority(&Default::default()).unwrap());
        let mut swarm = Swarm::default();
        swarm.spec.encryption_config.auto_lock_managers = true;
        let mut record = Record::new(swarm, &own, false);
        let old = record.data_key(&own).unwrap();
        let unlock_key = record.unlock_key(&old).unwrap();
        let link = record.replace_data_key(&own).unwrap();
        let new = record.data_key(&own).unwrap();
        assert!(unlock_key.is_some() && record.unlock_key(&new).unwrap() == unlock_key);
        assert!(record.unlock_key(&old).is_err());
        assert!(crate::data_keys::DataKeys::new(&new, &[link]).all() == [new, old]);
        record.begin_rotation(&own, &next).unwrap();
        assert!(record.replace_data_key(&own).is_err());
    }
}
