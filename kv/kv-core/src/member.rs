//! The member list that clients see. The consensus layer adjusts its voters to follow this list.

use std::io;

use bytes::Bytes;
use kv_api::{
    ErrorKind,
    etcdserverpb::{Member, MemberUpdateRequest},
};
use prost::Message as _;

use crate::{OpError, State, View, layout};

impl State {
    pub(crate) fn member_add(&mut self, member: &Member) -> Result<(), OpError> {
        if self.view.was_removed(member.id)? {
            return Err(ErrorKind::MemberNotFound.into());
        }
        let members = self.view.members()?;
        if members.iter().any(|other| other.id == member.id) {
            return Err(ErrorKind::MemberExist.into());
        }
        refuse_known_urls(&members, member.id, &member.peer_ur_ls)?;
        self.set_member(member);
        Ok(())
    }

    pub(crate) fn member_remove(&mut self, id: u64) -> Result<(), OpError> {
        self.view.member(id)?.ok_or(ErrorKind::MemberNotFound)?;
        self.unset(layout::numbered(layout::MEMBER, id as i64));
        self.set(layout::numbered(layout::REMOVED, id as i64), Bytes::new());
        Ok(())
    }

    /// Removes all members except the local member, which `reported` describes. If the cluster had removed the local
    /// member, it is added back from that description.
    pub(crate) fn member_only(&mut self, reported: &Member) -> Result<(), OpError> {
        let (ours, others): (Vec<_>, Vec<_>) =
            self.view.members()?.into_iter().partition(|member| member.id == reported.id);
        for other in others {
            self.member_remove(other.id)?;
        }
        self.unset(layout::numbered(layout::REMOVED, reported.id as i64));
        let ours = ours.into_iter().next().unwrap_or_else(|| reported.clone());
        self.set_member(&Member { is_learner: false, ..ours });
        Ok(())
    }

    pub(crate) fn member_update(&mut self, request: &MemberUpdateRequest) -> Result<(), OpError> {
        let mut member = self.view.member(request.id)?.ok_or(ErrorKind::MemberNotFound)?;
        refuse_known_urls(&self.view.members()?, request.id, &request.peer_ur_ls)?;
        member.peer_ur_ls.clone_from(&request.peer_ur_ls);
        self.set_member(&member);
        Ok(())
    }

    pub(crate) fn member_promote(&mut self, id: u64) -> Result<(), OpError> {
        let mut member = self.view.member(id)?.ok_or(ErrorKind::MemberNotFound)?;
        if !member.is_learner {
            return Err(ErrorKind::MemberNotLearner.into());
        }
        member.is_learner = false;
        self.set_member(&member);
        Ok(())
    }

    /// Records the name and client URLs that a member publishes.
    pub(crate) fn member_attributes(&mut self, reported: &Member) -> Result<(), OpError> {
        let mut member = self.view.member(reported.id)?.ok_or(ErrorKind::MemberNotFound)?;
        member.name.clone_from(&reported.name);
        member.client_ur_ls.clone_from(&reported.client_ur_ls);
        self.set_member(&member);
        Ok(())
    }

    /// Adds the initial members when the log's first membership entry is applied. Removed members stay removed.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn bootstrap(&mut self, members: impl IntoIterator<Item = Member>) -> io::Result<()> {
        for member in members {
            if self.view.member(member.id)?.is_none() && !self.view.was_removed(member.id)? {
                self.set_member(&member);
            }
        }
        Ok(())
    }

    /// An alias of [`Self::bootstrap`], under the name that earlier releases used.
    #[doc(hidden)]
    #[deprecated(note = "use `bootstrap`")]
    pub fn found(&mut self, members: impl IntoIterator<Item = Member>) -> io::Result<()> {
        self.bootstrap(members)
    }

    fn set_member(&mut self, member: &Member) {
        self.set(layout::numbered(layout::MEMBER, member.id as i64), member.encode_to_vec().into());
    }
}

impl View {
    /// Returns all members, by id.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn members(&self) -> io::Result<Vec<Member>> {
        let entries = self.scan(&[layout::MEMBER], &[layout::MEMBER + 1])?;
        entries.map(|entry| decode(&entry?.1)).collect()
    }

    /// Returns the member with this id.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn member(&self, id: u64) -> io::Result<Option<Member>> {
        self.get(&layout::numbered(layout::MEMBER, id as i64))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Returns whether this id belonged to a member that was removed.
    ///
    /// # Errors
    /// Fails if the storage fails.
    pub fn was_removed(&self, id: u64) -> io::Result<bool> {
        Ok(self.get(&layout::numbered(layout::REMOVED, id as i64))?.is_some())
    }
}

fn refuse_known_urls(members: &[Member], id: u64, urls: &[String]) -> Result<(), OpError> {
    let known = members.iter().filter(|other| other.id != id).flat_map(|other| &other.peer_ur_ls);
    if known.into_iter().any(|url| urls.contains(url)) { Err(ErrorKind::PeerUrlExist.into()) } else { Ok(()) }
}

fn decode(bytes: &Bytes) -> io::Result<Member> {
    Member::decode(bytes.as_ref()).map_err(|_| layout::damaged("member"))
}
