//! How failures, JNI errors and panics become Java exceptions.

use std::any::Any;

use jni::errors::{Error, ErrorPolicy};
use jni::objects::{JString, JThrowable};
use jni::strings::JNIString;
use jni::{Env, JValue, jni_sig, jni_str};
use quorate_engine::error::details::Details;
use quorate_engine::panics::Panic;
use quorate_engine::{Code, Failure};

/// What a native can fail with.
#[derive(Debug)]
pub enum Fault {
    /// A failure of the engine or the bridge.
    Failure(Failure),
    /// A call into the JVM failed. If it left an exception pending, Java gets that one.
    Jvm(Error),
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Fault {
        Fault::Failure(failure)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Fault {
        Fault::Jvm(error)
    }
}

/// Throws a `quorate.jni.QuorateException` for any fault; the native then returns its default value.
pub struct Throw;

impl<T: Default> ErrorPolicy<T, Fault> for Throw {
    type Captures<'local: 'native, 'native> = ();

    fn on_error<'local: 'native, 'native>(env: &mut Env<'local>, _: &mut (), fault: Fault) -> jni::errors::Result<T> {
        let failure = match fault {
            Fault::Failure(failure) => failure,
            Fault::Jvm(error) => Failure::internal(format!("A call into the JVM failed: {error}.")),
        };
        throw(env, &failure);
        Ok(T::default())
    }

    fn on_panic<'local: 'native, 'native>(
        env: &mut Env<'local>,
        _: &mut (),
        payload: Box<dyn Any + Send + 'static>,
    ) -> jni::errors::Result<T> {
        let panic = Panic::caught(&*payload);
        throw(env, &Failure::internal(format!("A bug in Quorate: the native code {panic}.")));
        // Dropping a panic payload may panic, so it is leaked.
        std::mem::forget(payload);
        Ok(T::default())
    }
}

/// Throws `failure`, unless an exception is already pending. If the exception cannot be built, throws a plain
/// RuntimeException with the same message; if that fails too, the JVM's own error stays.
fn throw(env: &mut Env<'_>, failure: &Failure) {
    if env.exception_check() || throw_ours(env, failure).is_ok() || env.exception_check() {
        return;
    }
    let text = JNIString::new(format!("{} (code {})", failure.message, failure.code as u8));
    // The result only says that an exception is pending, which is intended.
    let _ = env.throw_new(jni_str!("java/lang/RuntimeException"), text);
}

fn throw_ours(env: &mut Env<'_>, failure: &Failure) -> Result<(), Error> {
    // Looked up each time: a cached reference would keep the class loader from being collected.
    let class = env.find_class(jni_str!("quorate/jni/QuorateException"))?;
    let message = JString::from_str(env, &failure.message)?;
    let details = match Details::of(failure) {
        Some(details) => JString::from_str(env, details.to_edn())?,
        None => JString::null(),
    };
    let code = i32::from(failure.code as u8);
    let arguments = [JValue::Int(code), JValue::Object(&message), JValue::Object(&details)];
    let exception = env.new_object(class, jni_sig!("(ILjava/lang/String;Ljava/lang/String;)V"), &arguments)?;
    let exception = env.cast_local::<JThrowable>(exception)?;
    match env.throw(exception) {
        // `throw` reports the exception that it made pending.
        Ok(()) | Err(Error::JavaException) => Ok(()),
        Err(error) => Err(error),
    }
}

/// The failure for a Java value that the engine does not know.
pub fn out_of_range(what: &str, value: i64) -> Fault {
    Failure::new(Code::Invalid, format!("{what} is {value}, which is out of range.")).into()
}
