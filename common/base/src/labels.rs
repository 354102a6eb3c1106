//! Enums whose variants have names: in metrics, the configuration, requests and on the command line.

/// Defines an enum with `ALL`, `NAMES`, `name` and `from_name`. A variant is `Variant = "name"`, followed by
/// `as NUMBER` if its discriminant matters.
#[macro_export]
macro_rules! labels {
    ($(#[$meta:meta])* $vis:vis enum $enum:ident {
        $($(#[$about:meta])* $variant:ident = $name:literal $(as $number:literal)?,)*
    }) => {
        $(#[$meta])*
        $vis enum $enum {
            $($(#[$about])* $variant $(= $number)?,)*
        }

        impl $enum {
            pub const ALL: [Self; Self::NAMES.len()] = [$(Self::$variant),*];
            pub const NAMES: &'static [&'static str] = &[$($name),*];

            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|variant| variant.name() == name)
            }
        }
    };
}
