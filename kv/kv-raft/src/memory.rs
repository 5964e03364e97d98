//! What a burst of writes took of memory goes back to the system. The allocator alone keeps it: half of what a member
//! held after a million new keys was free.

/// Gives back every page on which nothing lies.
#[allow(unsafe_code, reason = "std has no malloc_trim")]
pub(crate) fn release() {
    // SAFETY: no memory is passed, and the allocator takes its own locks.
    unsafe { libc::malloc_trim(0) };
}
