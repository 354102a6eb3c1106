//! Enums whose variants are labels of a metric.

/// Defines an enum with `ALL`, the list of its variants, and `name`, the label of each. A variant
/// whose number is stored or sent states it: `Realm(1) = "realm"`.
#[macro_export]
macro_rules! labels {
    (
        $(#[$meta:meta])*
        pub enum $enum:ident { $($(#[$about:meta])* $variant:ident $(($number:literal))? = $label:literal,)* }
    ) => {
        $(#[$meta])*
        pub enum $enum {
            $($(#[$about])* $variant $(= $number)?,)*
        }

        impl $enum {
            pub const ALL: [Self; [$($label),*].len()] = [$(Self::$variant),*];

            /// The label of the metric.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $label,)*
                }
            }
        }
    };
}
