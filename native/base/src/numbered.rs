//! Enums whose variants travel as one byte.

/// Declares a `#[repr(u8)]` enum with `TryFrom<u8>`, so that each variant is listed once. The literal before it names
/// the enum in the error for an unknown number.
#[macro_export]
macro_rules! numbered {
    (
        $what:literal,
        $(#[$meta:meta])*
        pub enum $name:ident { $($(#[$doc:meta])* $variant:ident = $number:literal,)+ }
    ) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u8)]
        pub enum $name {
            $($(#[$doc])* $variant = $number,)+
        }

        impl $name {
            /// All variants, in the order of their declaration. Some enums need this only in tests.
            #[allow(dead_code)]
            pub const ALL: [$name; [$($number),+].len()] = [$($name::$variant),+];
        }

        impl TryFrom<u8> for $name {
            type Error = $crate::error::Failure;

            fn try_from(number: u8) -> Result<$name, Self::Error> {
                match number {
                    $($number => Ok($name::$variant),)+
                    _ => Err($crate::error::Failure::invalid(format!("There is no {} {number}.", $what))),
                }
            }
        }
    };
}

pub use numbered;
