//! Keeps a long listing while a client pages through it. Reading the store again for each page would make the cost of
//! a listing grow with the square of its length.
//!
//! A first page is always read from the store, and so is every page of a short listing.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fleet_api::{Machine, PageToken, Unit, UnitState};

/// Listings of up to this many items are not cached.
const SHORT: usize = 1000;
/// How long a cached listing serves later pages.
const LIFETIME: Duration = Duration::from_secs(5);

/// The latest long listing of each kind.
#[derive(Default)]
pub(super) struct Listings {
    pub(super) units: Latest<Unit>,
    pub(super) states: Latest<UnitState>,
    pub(super) machines: Latest<Machine>,
}

#[derive(Default)]
pub(super) struct Latest<T> {
    listing: Arc<Mutex<Option<Listing<T>>>>,
}

struct Listing<T> {
    filter: String,
    revision: i64,
    items: Arc<[T]>,
}

impl<T: Send + Sync + 'static> Latest<T> {
    /// Returns the cached listing, provided that `token` is past the first page and the filter matches. The listing is
    /// at least as new as the pages that the client already has.
    pub(super) fn resume(&self, token: PageToken, filter: &str) -> Option<Arc<[T]>> {
        let latest = lock(&self.listing);
        latest.as_ref().filter(|it| token.page > 1 && it.filter == filter).map(|it| Arc::clone(&it.items))
    }

    /// Caches a freshly read listing if it is long, and returns its items.
    pub(super) fn keep(&self, filter: &str, revision: i64, items: Arc<[T]>) -> Arc<[T]> {
        let mut latest = lock(&self.listing);
        if items.len() <= SHORT {
            latest.take_if(|it| it.filter == filter);
        } else if latest.as_ref().is_none_or(|it| it.revision <= revision) {
            *latest = Some(Listing { filter: filter.to_owned(), revision, items: Arc::clone(&items) });
            let slot = Arc::clone(&self.listing);
            tokio::spawn(async move {
                tokio::time::sleep(LIFETIME).await;
                lock(&slot).take_if(|it| it.revision == revision);
            });
        }
        items
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_later_pages_of_the_newest_long_listing_are_kept() {
        let latest = Latest::<u8>::default();
        let first_of = |page, filter| latest.resume(PageToken { limit: 100, page }, filter).map(|all| all[0]);
        latest.keep("a", 5, vec![5; SHORT + 1].into());
        latest.keep("a", 4, vec![4; SHORT + 1].into());
        latest.keep("b", 6, vec![6; SHORT].into());
        assert_eq!([first_of(1, "a"), first_of(2, "a"), first_of(2, "b")], [None, Some(5), None]);
        latest.keep("a", 7, vec![7; SHORT].into());
        assert_eq!(first_of(2, "a"), None);
    }
}
