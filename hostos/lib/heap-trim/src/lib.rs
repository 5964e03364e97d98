//! Returns the free pages of the heap to the kernel. By itself glibc keeps what a burst of work took: half of a store's
//! memory after a million new keys was free.

/// Gives back every page on which nothing lies.
#[allow(unsafe_code, reason = "std has no malloc_trim")]
pub fn trim() {
    // SAFETY: no memory is passed, and the allocator takes its own locks.
    unsafe { libc::malloc_trim(0) };
}
