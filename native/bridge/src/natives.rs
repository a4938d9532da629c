//! The natives of `quorate.jni.Native`. Each checks its arguments, works without holding a lock, and turns
//! every failure and panic into an exception.
//!
//! Natives that are called for each entry use the JVM's function table directly: the frame, the thread-local state
//! and the exception checks that `jni` adds around each call cost as much as the rest of a submission.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use bytes::Bytes;
use jni::objects::{JByteArray, JByteBuffer, JClass, JString};
use jni::sys::{JNIEnv, jboolean, jbyteArray, jint, jlong};
use jni::{Env, EnvUnowned};
use quorate_engine::session::{Kind, Op, Polled, Queue};
use quorate_engine::{Code, Failure, access, limits};

use crate::buffer::DirectBuffer;
use crate::table::Table;
use crate::throw::{Fault, Throw, out_of_range};
use crate::{VERSION, log_lines, start};

/// Largest body of `control`, in bytes: the host's answer to another node's question, with its ticket, rounded up.
const CONTROL_BYTES_MAX: usize = limits::FRAME_BYTES_MAX;

/// The sessions of this library.
pub(crate) static SESSIONS: Table<DirectBuffer> = Table::new(&log_lines::LINES);

/// `static native long open(byte[] configEdn)`
// SAFETY: the JVM looks for this name, which only this library exports, and calls it as declared in Java.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_open<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    config: JByteArray<'local>,
) -> jlong {
    env.with_env(|env| -> Result<jlong, Fault> {
        // This library has its own copy of Rust's runtime, so no other code in the JVM is affected.
        quorate_engine::panics::withhold_all();
        let config = copy(env, &config, "The configuration", limits::ENTRY_BYTES_MAX)?;
        Ok(SESSIONS.insert(start::start(&config, |node| SESSIONS.open_session(node))?))
    })
    .resolve::<Throw>()
}

/// `static native void attach(long handle, int queue, ByteBuffer direct)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_attach<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
    queue: jint,
    buffer: JByteBuffer<'local>,
) {
    env.with_env(|env| -> Result<(), Fault> {
        let queue = number::<Queue>("The queue", queue)?;
        let buffer = DirectBuffer::new(env, &buffer)?;
        Ok(SESSIONS.attach(handle, queue, buffer)?)
    })
    .resolve::<Throw>()
}

/// `static native long submit(long handle, int kind, byte[] body, long timeoutMs)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_submit<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
    kind: jint,
    body: JByteArray<'local>,
    timeout_ms: jlong,
) -> jlong {
    let raw = env.as_raw();
    lean(env, || submit(raw, handle, kind, None, body.as_raw(), timeout_ms))
}

/// `static native long submitPrefixed(long handle, int kind, int first, byte[] rest, long timeoutMs)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_submitPrefixed<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
    kind: jint,
    first: jint,
    rest: JByteArray<'local>,
    timeout_ms: jlong,
) -> jlong {
    let raw = env.as_raw();
    lean(env, || {
        let first = u8::try_from(first).map_err(|_| out_of_range("The first byte", first.into()))?;
        submit(raw, handle, kind, Some(first), rest.as_raw(), timeout_ms)
    })
}

/// `static native int poll(long handle, int queue, long acknowledged, long waitMs)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_poll<'local>(
    env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
    queue: jint,
    acknowledged: jlong,
    wait_ms: jlong,
) -> jint {
    lean(env, || {
        let queue = number::<Queue>("The queue", queue)?;
        let wait = duration("The wait", wait_ms)?;
        let acknowledged =
            u64::try_from(acknowledged).map_err(|_| out_of_range("The acknowledged index", acknowledged))?;
        polled(SESSIONS.poll(handle, queue, acknowledged, wait)?)
    })
}

/// `static native byte[] control(long handle, int op, byte[] body)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_control<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
    op: jint,
    body: JByteArray<'local>,
) -> JByteArray<'local> {
    env.with_env(|env| -> Result<JByteArray<'local>, Fault> {
        let op = number::<Op>("The operation", op)?;
        SESSIONS.check_open(handle)?;
        let body = copy(env, &body, "The body", CONTROL_BYTES_MAX)?;
        let answer = SESSIONS.control(handle, op, body)?;
        Ok(env.byte_array_from_slice(&answer)?)
    })
    .resolve::<Throw>()
}

/// `static native void close(long handle)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_close<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    handle: jlong,
) {
    env.with_env(|_| -> Result<(), Fault> { Ok(SESSIONS.close(handle)?) }).resolve::<Throw>()
}

/// `static native byte[] describeToken(byte[] name, byte[] record)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_describeToken<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    name: JByteArray<'local>,
    record: JByteArray<'local>,
) -> JByteArray<'local> {
    env.with_env(|env| -> Result<JByteArray<'local>, Fault> {
        let name = copy(env, &name, "The name", CONTROL_BYTES_MAX)?;
        let record = copy(env, &record, "The record", CONTROL_BYTES_MAX)?;
        Ok(env.byte_array_from_slice(access::describe(&name, &record).as_bytes())?)
    })
    .resolve::<Throw>()
}

/// `static native boolean authorize(byte[] record, byte[] question)`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_authorize<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
    record: JByteArray<'local>,
    question: JByteArray<'local>,
) -> jboolean {
    env.with_env(|env| -> Result<jboolean, Fault> {
        let record = copy(env, &record, "The record", CONTROL_BYTES_MAX)?;
        Ok(access::authorize(&record, &copy(env, &question, "The question", CONTROL_BYTES_MAX)?)?)
    })
    .resolve::<Throw>()
}

/// `static native byte[] takeLogLines()`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_takeLogLines<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
) -> JByteArray<'local> {
    env.with_env(|env| -> Result<JByteArray<'local>, Fault> {
        let mut records = vec![0; limits::POLL_BUFFER_BYTES_MIN];
        let used = log_lines::LINES.take(&mut records);
        Ok(env.byte_array_from_slice(&records[..used])?)
    })
    .resolve::<Throw>()
}

/// `static native String version()`
// SAFETY: as for `open`.
#[unsafe(no_mangle)]
pub extern "system" fn Java_quorate_jni_Native_version<'local>(
    mut env: EnvUnowned<'local>,
    _: JClass<'local>,
) -> JString<'local> {
    env.with_env(|env| -> Result<JString<'local>, Fault> { Ok(JString::from_str(env, VERSION)?) }).resolve::<Throw>()
}

/// Returns the result of `work`. Sets up `jni` only for a failure or panic, which becomes an exception.
fn lean<T: Default>(mut env: EnvUnowned<'_>, work: impl FnOnce() -> Result<T, Fault>) -> T {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(value)) => value,
        Ok(Err(fault)) => env.with_env(|_| -> Result<T, Fault> { Err(fault) }).resolve::<Throw>(),
        Err(panic) => env.with_env(|_| -> Result<T, Fault> { resume_unwind(panic) }).resolve::<Throw>(),
    }
}

fn submit(
    env: *mut JNIEnv,
    handle: jlong,
    kind: jint,
    first: Option<u8>,
    rest: jbyteArray,
    timeout_ms: jlong,
) -> Result<jlong, Fault> {
    let kind = number::<Kind>("The kind of submission", kind)?;
    let timeout = duration("The timeout", timeout_ms)?;
    let session = SESSIONS.open_session(handle)?;
    let body = joined(env, first, rest)?;
    Ok(session.submit(kind, body, timeout)? as jlong)
}

/// `first`, if there is one, followed by a copy of the Java array `rest`, which the caller of this native passed.
fn joined(env: *mut JNIEnv, first: Option<u8>, rest: jbyteArray) -> Result<Bytes, Fault> {
    if rest.is_null() {
        return Err(Failure::invalid("The body is null.").into());
    }
    // SAFETY: the JVM called this native with `env`, its function table for this thread, and with `rest`, a byte
    // array that is not null; both are valid until the native returns.
    let length = unsafe { ((**env).v1_1.GetArrayLength)(env, rest) };
    let (prefix, rest_bytes) = (usize::from(first.is_some()), length as usize);
    check_size("The body", prefix + rest_bytes, limits::ENTRY_BYTES_MAX)?;
    let mut body = Vec::with_capacity(prefix + rest_bytes);
    body.extend(first);
    // SAFETY: as above. The region is the whole array, so this throws nothing. It writes `length` bytes after the
    // first, for which there is room, before the vector's length includes them.
    unsafe {
        ((**env).v1_1.GetByteArrayRegion)(env, rest, 0, length, body.as_mut_ptr().add(prefix).cast());
        body.set_len(prefix + rest_bytes);
    }
    Ok(Bytes::from(body))
}

fn check_size(what: &str, bytes: usize, max: usize) -> Result<(), Failure> {
    if bytes <= max {
        return Ok(());
    }
    Err(Failure::new(Code::TooLarge, format!("{what} has {bytes} bytes; at most {max} are accepted.")))
}

/// Copies a Java array, once.
fn copy(env: &Env<'_>, array: &JByteArray<'_>, what: &str, max: usize) -> Result<Bytes, Fault> {
    if array.is_null() {
        return Err(Failure::invalid(format!("{what} is null.")).into());
    }
    check_size(what, array.len(env)?, max)?;
    Ok(Bytes::from(env.convert_byte_array(array)?))
}

fn number<T: TryFrom<u8, Error = Failure>>(what: &str, value: jint) -> Result<T, Fault> {
    let value = u8::try_from(value).map_err(|_| out_of_range(what, value.into()))?;
    Ok(T::try_from(value)?)
}

fn duration(what: &str, ms: jlong) -> Result<Duration, Fault> {
    u64::try_from(ms).map(Duration::from_millis).map_err(|_| out_of_range(what, ms))
}

/// The return value for Java: the number of bytes, 0 for none, -1 for closed, or the negated size of the next record
/// when the buffer is too small.
fn polled(polled: Polled) -> Result<jint, Fault> {
    let as_int = |bytes: usize| jint::try_from(bytes).map_err(|_| out_of_range("The size of a record", bytes as i64));
    match polled {
        Polled::Bytes(bytes) => as_int(bytes),
        Polled::NeedsBytes(bytes) => as_int(bytes).map(|bytes| -bytes),
        Polled::Closed => Ok(-1),
    }
}
