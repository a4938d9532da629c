//! Each macro uses a type in every way that its release allowed.

/// A program can read these fields.
macro_rules! readable {
    ($($name:ident)::+ { $($field:ident: $type:ty),* $(,)? }) => {
        let _ = |it: &$($name)::+| { $(let _: &$type = &it.$field;)* };
    };
}

/// A program can write this struct as a literal, so it cannot get another field.
macro_rules! constructible {
    ($($name:ident)::+ { $($field:ident: $type:ty),* $(,)? }) => {{
        use $($name)::+ as It;
        let _ = |$($field: $type),*| It { $($field),* };
    }};
}

/// A program can construct these variants.
macro_rules! variants {
    (@one $variant:ident) => { let _: It = It::$variant; };
    (@one $variant:ident ($($part:ty),*)) => { let _: fn($($part),*) -> It = It::$variant; };
    (@one $variant:ident { $($field:ident: $type:ty),* }) => {
        let _ = |$($field: $type),*| It::$variant { $($field),* };
    };
    ($($name:ident)::+ { $($variant:ident $(($($part:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)? }) => {{
        use $($name)::+ as It;
        $(variants!(@one $variant $(($($part),*))? $({ $($field: $type),* })?);)*
    }};
}

/// A program can also match this enum without a wildcard, so it cannot get another variant.
macro_rules! exhaustive {
    ($($name:ident)::+ { $($variant:ident $(($($part:ty),*))? $({ $($field:ident: $type:ty),* })?),* $(,)? }) => {{
        variants!($($name)::+ { $($variant $(($($part),*))? $({ $($field: $type),* })?,)* });
        use $($name)::+ as It;
        let _ = |it: It| match it { $(It::$variant { .. } => (),)* };
    }};
}

macro_rules! implements {
    ($type:ty: $($bound:path),*) => {{
        fn check<T>() where $(T: $bound),* {}
        check::<$type>();
    }};
}

/// A program can implement this trait with only the required methods, and can override the provided ones.
macro_rules! implemented {
    ($name:path { $($required:tt)* } provided { $($provided:tt)* }) => {
        implemented!($name { $($required)* });
        implemented!($name { $($required)* $($provided)* });
    };
    ($name:path { $(fn $method:ident ($($parameters:tt)*) $(-> $result:ty)?;)* }) => {{
        #[derive(Debug)]
        struct Program;
        impl $name for Program {
            $(fn $method($($parameters)*) $(-> $result)? { unreachable!() })*
        }
    }};
}
