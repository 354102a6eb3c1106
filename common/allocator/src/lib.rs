//! The memory allocator of both processes and of benchmarks that time single turns.
//!
//! It returns memory to the kernel on its own thread. The C library does that during an allocation, after
//! sorting the free memory: after 10,000 changed routes, one allocation takes more than a millisecond.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Starts the allocator's background thread. The manual (jemalloc(3), `opt.background_thread`) recommends
/// this over the static option, which starts the thread during the first allocation of the process and may
/// cause a deadlock.
///
/// Call it before binding the process to CPUs, so that the thread is bound as well.
pub fn start_background_thread() {
    let on = true;
    // SAFETY: the name ends with NUL. `on` is a `bool`, as the control requires, and outlives the call. No
    // old value is requested.
    let failed = unsafe {
        tikv_jemalloc_sys::mallctl(
            c"background_thread".as_ptr(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            (&raw const on).cast_mut().cast(),
            size_of::<bool>(),
        )
    };
    // Without the thread, memory returns to the kernel during allocations.
    debug_assert_eq!(failed, 0, "the allocator is built with background threads");
}
