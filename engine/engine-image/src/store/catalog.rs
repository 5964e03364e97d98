//! Serialises changes to images and their names, and protects images that are in use.
//!
//! All changes to images and names go through the single [`Editor`], so each change sees the result of the previous
//! one. Readers do not wait for the editor.
//!
//! An operation with several steps uses a [`Lease`]. An image that is found or added through a lease is protected from
//! removal, for example between a pull and its tagging, or between looking up an image and saving the container that
//! uses it.

use std::collections::{HashMap, HashSet};
use std::ops::Deref;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{Image, Store};
use crate::digest::ImageId;

#[derive(Default)]
pub(super) struct Catalog {
    leases: Mutex<Leases>,
    lease_ended: Condvar,
}

#[derive(Default)]
struct Leases {
    next: u64,
    /// The protected images of each active lease, by lease number.
    images: HashMap<u64, HashSet<ImageId>>,
}

/// A handle to the store for one operation. A lease protects images from removal until the lease is dropped. It covers
/// each image that is looked up or added through the lease, or through a clone of the lease's [`Store`].
#[must_use]
pub struct Lease {
    store: Store,
    number: u64,
}

/// The exclusive right to add, name and remove images.
pub(super) struct Editor<'a> {
    /// A store handle without a lease, so that its lookups do not wait for this editor.
    store: Store,
    lease: Option<u64>,
    leases: MutexGuard<'a, Leases>,
    lease_ended: &'a Condvar,
}

impl Store {
    /// Starts an operation whose images must not be removed while it runs.
    pub fn lease(&self) -> Lease {
        let leases = &mut self.edit().leases;
        let number = leases.next;
        leases.next += 1;
        leases.images.insert(number, HashSet::new());
        Lease { store: Store { inner: self.inner.clone(), lease: Some(number) }, number }
    }

    pub(super) fn edit(&self) -> Editor<'_> {
        let Catalog { leases, lease_ended } = &self.inner.catalog;
        Editor {
            store: Store { inner: self.inner.clone(), lease: None },
            lease: self.lease,
            leases: leases.lock().unwrap_or_else(PoisonError::into_inner),
            lease_ended,
        }
    }

    /// Finds an image. If this handle has a lease, the image is added to the lease in the same atomic step.
    pub(super) fn find_leased<E>(
        &self,
        find: impl FnOnce(&Store) -> Result<Arc<Image>, E>,
    ) -> Result<Arc<Image>, E> {
        if self.lease.is_none() {
            return find(self);
        }
        let mut editor = self.edit();
        let image = find(&editor)?;
        editor.protect(image.id);
        Ok(image)
    }
}

impl Editor<'_> {
    /// Adds an image to the caller's lease, if it has one.
    pub(super) fn protect(&mut self, id: ImageId) {
        if let Some(images) = self.lease.and_then(|number| self.leases.images.get_mut(&number)) {
            images.insert(id);
        }
    }

    pub(super) fn is_leased(&self, id: &ImageId) -> bool {
        self.leases.images.values().any(|images| images.contains(id))
    }

    /// Releases the editor until a lease ends or `limit` passes. The caller must then reread any state that it read
    /// before.
    pub(super) fn wait_for_lease(self, limit: Duration) -> Self {
        let waited = self.lease_ended.wait_timeout(self.leases, limit);
        Editor { leases: waited.unwrap_or_else(PoisonError::into_inner).0, ..self }
    }
}

impl Deref for Editor<'_> {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

impl Deref for Lease {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut editor = self.store.edit();
        editor.leases.images.remove(&self.number);
        editor.lease_ended.notify_all();
    }
}
