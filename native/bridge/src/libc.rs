//! Two glibc functions that the standard library imports and musl lacks, so that one binary loads with either libc.
//! They are called only after a failed host name lookup (`on_resolver_failure` in std's sys/net), to work around a bug
//! in glibc before 2.26. If the symbols are resolved dynamically, glibc's own definitions take precedence.

// SAFETY: has the signature of glibc's function, which does the same.
#[unsafe(no_mangle)]
extern "C" fn gnu_get_libc_version() -> *const std::ffi::c_char {
    c"2.26".as_ptr()
}

// SAFETY: has the signature of glibc's function; musl reads its settings at each look-up, so there is nothing to do.
#[unsafe(no_mangle)]
extern "C" fn __res_init() -> std::ffi::c_int {
    0
}
