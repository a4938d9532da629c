//! Both engines report some damage by panicking (sled#1533); callers turn that into an error.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::base::error::{Code, Failure};

/// Runs `read`, and reports a panic as `Corrupt`.
pub fn guarded_read<T>(read: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|panic| {
        Err(Failure::new(Code::Corrupt, format!("Reading the store panicked: {}", panic_message(panic.as_ref()))))
    })
}

/// The text of a caught panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no reason given".to_owned())
}
