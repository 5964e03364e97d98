//! Returns the heap's free pages to the kernel. glibc otherwise keeps them after a burst of work: after a million new
//! keys, half of a store's memory was free.

/// Returns every unused page of the heap to the kernel.
#[allow(unsafe_code, reason = "std has no malloc_trim")]
pub fn trim() {
    // SAFETY: no memory is passed, and the allocator takes its own locks.
    unsafe { libc::malloc_trim(0) };
}
