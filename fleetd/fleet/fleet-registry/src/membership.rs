//! Records which machines may join, which have joined and which were removed.

use fleet_join::{Invitation, Issued, Member, MemberRole, Secret, StoredInvitation, TokenRecord};
use kv_client::{ErrorKind, Txn, compare, op};

use crate::registry::{json, read};
use crate::{Key, MachineRecord, Registry, RegistryError};

/// The maximum number of attempts at a removal that conflicts with certificate renewals.
const TRIES: u32 = 4;

impl Registry {
    /// Returns a role's current token and its revision, which is 0 if there is no token.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn token(&self, role: MemberRole) -> Result<(Option<TokenRecord>, i64), RegistryError> {
        let pair = self.client.get(self.keys.text(&Key::Token(role.to_string()))).await?;
        Ok((pair.as_ref().and_then(read), pair.as_ref().map_or(0, |pair| pair.mod_revision)))
    }

    /// Replaces a token that is still at the given revision. Returns false if another writer was faster.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn put_token(
        &self,
        role: MemberRole,
        record: &TokenRecord,
        instead_of: i64,
    ) -> Result<bool, RegistryError> {
        let key = self.keys.text(&Key::Token(role.to_string()));
        let txn = Txn::new().when([compare::modified_at(key.clone(), instead_of)]);
        Ok(self.client.txn(txn.then([op::put(key, json(record))])).await?.succeeded)
    }

    /// Invites a machine, and deletes its earlier invitations and all expired ones. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn invite(
        &self,
        secret: &Secret,
        invitation: &Invitation,
        now: i64,
    ) -> Result<(), RegistryError> {
        self.put_invitation(secret, &invitation.clone().into(), now).await
    }

    /// Invites a machine as [`Registry::invite`] does, with further terms.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn put_invitation(
        &self,
        secret: &Secret,
        stored: &StoredInvitation,
        now: i64,
    ) -> Result<(), RegistryError> {
        let key = self.keys.text(&Key::Invitation(secret.digest()));
        let mut former = self.former_invitations(&stored.invitation.machine_id, now).await?;
        former.retain(|other| *other != key);
        let ops = former.into_iter().map(op::delete).chain([op::put(key, json(stored))]);
        self.client.txn(Txn::new().then(ops)).await?;
        Ok(())
    }

    /// Deletes a machine's invitations.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn withdraw_invitations(&self, id: &str) -> Result<(), RegistryError> {
        for key in self.former_invitations(id, 0).await? {
            self.client.delete(key).await?;
        }
        Ok(())
    }

    /// Returns the keys of a machine's invitations, and of all that have expired at `now`.
    async fn former_invitations(&self, id: &str, now: i64) -> Result<Vec<String>, RegistryError> {
        let all = self.client.get_prefix(self.keys.invitations()).await?;
        let is_over = |old: &Invitation| old.machine_id == id || old.expires <= now;
        let over = all.kvs.iter().filter(|pair| read(pair).as_ref().is_none_or(is_over));
        let keys = over.map(|pair| String::from_utf8_lossy(&pair.key).into_owned());
        Ok(keys.take(crate::schedule::OPS_PER_TXN).collect())
    }

    /// Returns the invitation for a secret, and its revision.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn invitation(&self, secret: &Secret) -> Result<Option<(Invitation, i64)>, RegistryError> {
        Ok(self.stored_invitation(secret).await?.map(|(stored, revision)| (stored.invitation, revision)))
    }

    /// Returns the result of [`Registry::invitation`] with the invitation's further terms.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn stored_invitation(
        &self,
        secret: &Secret,
    ) -> Result<Option<(StoredInvitation, i64)>, RegistryError> {
        let pair = self.client.get(self.keys.text(&Key::Invitation(secret.digest()))).await?;
        Ok(pair.and_then(|pair| Some((read(&pair)?, pair.mod_revision))))
    }

    /// Consumes an invitation, so that it cannot be used again. Returns false if another writer changed or consumed it
    /// first.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn use_invitation(&self, secret: &Secret, revision: i64) -> Result<bool, RegistryError> {
        let key = self.keys.text(&Key::Invitation(secret.digest()));
        let txn = Txn::new().when([compare::modified_at(key.clone(), revision)]).then([op::delete(key)]);
        Ok(self.client.txn(txn).await?.succeeded)
    }

    /// All machines that have joined.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn members(&self) -> Result<Vec<Member>, RegistryError> {
        let answer = self.client.get_prefix(self.keys.members()).await?;
        Ok(answer.kvs.iter().filter_map(read).collect())
    }

    /// Admits a machine, or records its new certificate. A removed machine is readmitted only if `again` is set.
    /// Returns whether the machine is a member.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn put_member(&self, member: &Member, again: bool) -> Result<bool, RegistryError> {
        let removed = self.keys.text(&Key::Removed(member.machine_id.clone()));
        let put = op::put(self.keys.text(&Key::Member(member.machine_id.clone())), json(member));
        let mut ops = vec![put];
        if member.role == MemberRole::Manager {
            ops.push(op::delete(self.keys.only_worker(&member.machine_id)));
        }
        let txn = if again {
            ops.push(op::delete(removed));
            Txn::new().then(ops)
        } else {
            Txn::new().when([compare::absent(removed)]).then(ops)
        };
        Ok(self.client.txn(txn).await?.succeeded)
    }

    /// Returns whether a machine was removed from the cluster.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn is_removed(&self, id: &str) -> Result<bool, RegistryError> {
        Ok(self.client.get(self.keys.text(&Key::Removed(id.to_owned()))).await?.is_some())
    }

    /// Returns whether a machine is currently registered.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn is_alive(&self, id: &str) -> Result<bool, RegistryError> {
        Ok(self.client.get(self.keys.text(&Key::Machine(id.to_owned()))).await?.is_some())
    }

    /// Returns a machine's record, if the machine is registered.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn machine(&self, id: &str) -> Result<Option<MachineRecord>, RegistryError> {
        Ok(self.client.get(self.keys.text(&Key::Machine(id.to_owned()))).await?.as_ref().and_then(read))
    }

    /// Returns whether the store's rules forbid this client to change units. It finds out by trying to delete the unit
    /// with the empty name, which cannot exist.
    pub async fn units_are_closed(&self) -> bool {
        match self.client.delete(self.keys.units()).await {
            Err(kv_client::Error::Etcd(kind)) => kind == ErrorKind::PermissionDenied,
            // kvd appends the rule to etcd's message, so only the code identifies its refusal.
            Err(kv_client::Error::Status(status)) => status.code() == ErrorKind::PermissionDenied.code(),
            _ => false,
        }
    }

    /// Records a member's certificate if it is not known yet, for example because rmachine issued it.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn note_certificate(
        &self,
        member: Member,
        issued: Issued,
        now: i64,
    ) -> Result<(), RegistryError> {
        let known = self.client.get(self.keys.text(&Key::Member(member.machine_id.clone()))).await?;
        let known: Option<Member> = known.as_ref().and_then(read);
        if known.as_ref().is_some_and(|known| known.certificates.contains(&issued)) {
            return Ok(());
        }
        if self.client.get(self.keys.text(&Key::Revoked(issued.serial.clone()))).await?.is_some() {
            return Ok(());
        }
        let certificates = known.map(|known| known.certificates).unwrap_or_default();
        // A machine that was removed in the meantime stays removed.
        self.put_member(&Member { certificates, ..member }.holding(issued, now), false).await.map(drop)
    }

    /// Revokes the manager certificates of a demoted machine. This cannot be done at the time of the demotion, because
    /// the machine needs its manager certificate to request a worker certificate. So it is done once the machine
    /// presents its newest certificate as a worker. All its earlier certificates are then revoked, unless they are
    /// known to be worker certificates.
    ///
    /// # Errors
    /// The store does not answer, or every attempt conflicts with a renewal.
    pub async fn revoke_former_role(&self, id: &str, presented: &Issued) -> Result<(), RegistryError> {
        let mark = self.keys.only_worker(id);
        let member_key = self.keys.text(&Key::Member(id.to_owned()));
        for _ in 0..TRIES {
            if self.client.get(mark.clone()).await?.is_some() {
                return Ok(());
            }
            let Some(pair) = self.client.get(member_key.clone()).await? else { return Ok(()) };
            let is_newest =
                |it: &Member| it.role == MemberRole::Worker && it.certificates.last() == Some(presented);
            let Some(mut member) = read(&pair).filter(is_newest) else { return Ok(()) };
            let count = (member.certificates.len() - 1).min(crate::schedule::OPS_PER_TXN - 2);
            let revoke = |it: Issued| op::put(self.keys.text(&Key::Revoked(it.serial.clone())), json(&it));
            let mut ops: Vec<_> = member.certificates.drain(..count).map(revoke).collect();
            ops.push(op::put(member_key.clone(), json(&member)));
            if member.certificates.len() == 1 {
                ops.push(op::put(mark.clone(), ""));
            }
            let unchanged = compare::modified_at(member_key.clone(), pair.mod_revision);
            self.client.txn(Txn::new().when([unchanged]).then(ops)).await?;
        }
        Err(RegistryError::Contended { what: format!("machine {id}") })
    }

    /// Allows a removed machine to register again. Its certificates stay revoked.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn forgive(&self, id: &str) -> Result<(), RegistryError> {
        self.client.delete(self.keys.text(&Key::Removed(id.to_owned()))).await?;
        Ok(())
    }

    /// Returns the revoked certificates and the store's revision.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn revoked(&self) -> Result<(Vec<Issued>, i64), RegistryError> {
        let answer = self.client.get_prefix(self.keys.revoked()).await?;
        let revision = answer.header.map_or(0, |header| header.revision);
        Ok((answer.kvs.iter().filter_map(read).collect(), revision))
    }

    /// Removes a machine: bars it from registering, deletes its settings and invitations, and revokes its
    /// certificates. Its units move to other machines.
    ///
    /// # Errors
    /// The store does not answer, or every attempt conflicts with a renewal.
    pub async fn remove_machine(&self, id: &str) -> Result<(), RegistryError> {
        self.withdraw_invitations(id).await?;
        let text = |key: Key| self.keys.text(&key);
        let member_key = text(Key::Member(id.to_owned()));
        for _ in 0..TRIES {
            let pair = self.client.get(member_key.clone()).await?;
            let revision = pair.as_ref().map_or(0, |pair| pair.mod_revision);
            let member: Option<Member> = pair.as_ref().and_then(read);
            let metadata = format!("{}metadata/", self.keys.settings_of(id));
            let mut ops = vec![
                op::put(text(Key::Removed(id.to_owned())), "removed"),
                op::delete(text(Key::Machine(id.to_owned()))),
                op::delete(member_key.clone()),
                op::delete(text(Key::Drain(id.to_owned()))),
                op::delete(self.keys.only_worker(id)),
                op::delete_prefix(metadata),
                op::delete_prefix(self.keys.states_of(id)),
            ];
            let certificates = member.into_iter().flat_map(|member| member.certificates);
            ops.extend(certificates.map(|it| op::put(text(Key::Revoked(it.serial.clone())), json(&it))));
            let txn = Txn::new().when([compare::modified_at(member_key.clone(), revision)]).then(ops);
            if self.client.txn(txn).await?.succeeded {
                return Ok(());
            }
        }
        Err(RegistryError::Contended { what: format!("machine {id}") })
    }
}
