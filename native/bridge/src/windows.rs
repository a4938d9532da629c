//! Keeps the DLL loaded. The JVM unloads it with its class loader, but sled's threads never exit. On Linux, `build.rs`
//! does the same with a linker flag.

use std::ffi::c_void;
use std::ptr::null_mut;

use jni::sys::{JNI_ERR, JNI_VERSION_1_8, JavaVM, jint};

const GET_MODULE_HANDLE_EX_FLAG_PIN: u32 = 1;
const GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS: u32 = 4;

#[link(name = "kernel32")]
unsafe extern "system" {
    fn GetModuleHandleExW(flags: u32, name_or_address: *const c_void, module: *mut *mut c_void) -> i32;
}

// SAFETY: the JVM looks for this name in each library that it loads, and calls it with this signature.
#[unsafe(no_mangle)]
extern "system" fn JNI_OnLoad(_: *mut JavaVM, _: *mut c_void) -> jint {
    let flags = GET_MODULE_HANDLE_EX_FLAG_PIN | GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS;
    let mut module = null_mut();
    // SAFETY: the address lies in this DLL and is not read; `module` is valid for the write.
    let pinned = unsafe { GetModuleHandleExW(flags, JNI_OnLoad as *const c_void, &raw mut module) };
    if pinned == 0 { JNI_ERR } else { JNI_VERSION_1_8 }
}
