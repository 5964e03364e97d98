//! Returns the heap's free pages to the kernel. glibc otherwise keeps them after a burst of work. For example, after a
//! million keys were added to a store, half of its memory consisted of free pages.

/// Returns every unused page of the heap to the kernel.
#[allow(unsafe_code, reason = "std has no malloc_trim")]
pub fn trim() {
    // SAFETY: no memory is passed, and the allocator takes its own locks.
    unsafe { libc::malloc_trim(0) };
}
