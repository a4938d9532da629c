//! Measures the library's memory, and makes glibc return what is freed.

use std::alloc::{GlobalAlloc, Layout, System};

use quorate_engine::memory;

/// Smaller blocks are sampled, because counting each would make all threads contend for the counter.
const EXACT_BYTES_MIN: usize = 4 << 10;
/// One address in 2 to the power of this is in the sample.
const SAMPLE_BITS: u32 = 6;
/// What malloc adds to a block.
const OVERHEAD_BYTES: usize = 16;

/// The system's allocator, reporting to [`memory::record`].
struct Measured;

// The tests' fuzzer has an allocator of its own.
#[cfg_attr(not(test), global_allocator)]
#[cfg_attr(test, allow(dead_code))]
static ALLOCATOR: Measured = Measured;

/// What a block counts for. It depends only on address and size, so freeing the block takes exactly as much away.
#[inline]
fn weight(address: usize, size: usize) -> isize {
    if size >= EXACT_BYTES_MIN {
        size as isize
    } else if (address as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SAMPLE_BITS) == 0 {
        ((size + OVERHEAD_BYTES) << SAMPLE_BITS) as isize
    } else {
        0
    }
}

#[inline]
fn count(block: *mut u8, size: usize, sign: isize) -> *mut u8 {
    let weight = weight(block.addr(), size);
    if weight != 0 && !block.is_null() {
        memory::record(sign * weight);
    }
    block
}

// SAFETY: every call goes to `System` unchanged, and counting neither allocates nor touches the block.
unsafe impl GlobalAlloc for Measured {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are those that `System` needs.
        count(unsafe { System.alloc(layout) }, layout.size(), 1)
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        count(unsafe { System.alloc_zeroed(layout) }, layout.size(), 1)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(count(block, layout.size(), -1), layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: as above.
        let moved = unsafe { System.realloc(block, layout, size) };
        if !moved.is_null() {
            count(block, layout.size(), -1);
        }
        count(moved, size, 1)
    }
}

/// Keeps the free memory that the system's allocator holds small beside the `budget`. Only glibc needs that. On
/// Linux, also keeps the engine informed of the size of the process.
pub fn fit(budget: usize) {
    #[cfg(target_os = "linux")]
    glibc::fit(budget);
    #[cfg(not(target_os = "linux"))]
    let _ = budget;
}

/// glibc gives threads separate arenas, and each stays as large as it ever was: a cache that one thread fills and
/// another replaces takes its size twice. musl returns free memory by itself and lacks these functions, so they are
/// looked up at run time.
#[cfg(target_os = "linux")]
mod glibc {
    use std::ffi::{CStr, c_char, c_int, c_void};
    use std::sync::Once;
    use std::time::Duration;
    use std::{fs, mem, ptr, thread};

    use quorate_engine::memory;

    const M_TRIM_THRESHOLD: c_int = -1;
    const M_MMAP_THRESHOLD: c_int = -3;
    const TRIM_INTERVAL: Duration = Duration::from_millis(250);

    type Mallopt = extern "C" fn(c_int, c_int) -> c_int;
    type MallocTrim = extern "C" fn(usize) -> c_int;

    unsafe extern "C" {
        fn dlsym(handle: *mut c_void, name: *const c_char) -> *mut c_void;
    }

    fn symbol(name: &CStr) -> *mut c_void {
        // SAFETY: the null handle is `RTLD_DEFAULT` in both libraries, and the name ends with a zero.
        unsafe { dlsym(ptr::null_mut(), name.as_ptr()) }
    }

    pub fn fit(budget: usize) {
        static TRIMMER: Once = Once::new();
        // SAFETY: these are the functions' signatures, both are thread-safe, and a null address becomes `None`.
        let (mallopt, trim) = unsafe {
            (
                mem::transmute::<*mut c_void, Option<Mallopt>>(symbol(c"mallopt")),
                mem::transmute::<*mut c_void, Option<MallocTrim>>(symbol(c"malloc_trim")),
            )
        };
        if let (Some(mallopt), Some(_)) = (mallopt, trim) {
            // Larger blocks bypass the arenas. Left alone, this threshold rises to the largest block ever freed.
            let threshold = (budget / 512).clamp(128 << 10, 16 << 20) as c_int;
            mallopt(M_MMAP_THRESHOLD, threshold);
            mallopt(M_TRIM_THRESHOLD, 2 * threshold);
        }
        TRIMMER.call_once(|| {
            if let Err(error) = thread::Builder::new().name("quorate-trim".into()).spawn(move || keep_trimming(trim)) {
                tracing::warn!("Cannot start the thread that returns free memory to the system: {error}");
            }
        });
    }

    /// Trims all arenas whenever the process has grown by a sixteenth of the budget.
    fn keep_trimming(trim: Option<MallocTrim>) {
        let mut lowest = usize::MAX;
        loop {
            thread::sleep(TRIM_INTERVAL);
            let (Some(now), Some(budget)) = (resident(), memory::budget()) else { continue };
            memory::record_resident(now);
            lowest = lowest.min(now);
            if let Some(trim) = trim.filter(|_| now - lowest > budget / 16) {
                trim(0);
                lowest = resident().unwrap_or(now);
            }
        }
    }

    /// The resident memory of the process that no file backs.
    fn resident() -> Option<usize> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
        kib.parse::<usize>().ok().map(|kib| kib << 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sample_estimates_many_small_blocks_of_any_size() {
        for size in [16, 48, 112, 1_008, 4_080] {
            let stride = size + OVERHEAD_BYTES;
            let blocks = 200_000;
            let estimate: isize = (0..blocks).map(|n| weight(0x7f00_0000_0010 + n * stride, size)).sum();
            assert!(estimate.unsigned_abs().abs_diff(blocks * stride) < blocks * stride / 10, "{size}: {estimate}");
        }
    }
}
