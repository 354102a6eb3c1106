//! Enums whose values have names that people write: in the configuration, in requests, on the command line.

/// Gives an enum `ALL`, `NAMES` and `name`.
#[macro_export]
macro_rules! choice {
    ($type:ident { $($variant:ident = $name:literal),+ $(,)? }) => {
        impl $type {
            pub const ALL: [Self; Self::NAMES.len()] = [$(Self::$variant),+];
            pub const NAMES: &'static [&'static str] = &[$($name),+];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
        }
    };
}
