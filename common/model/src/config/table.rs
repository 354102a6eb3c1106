//! The macro that makes a struct of a table's declaration; [`super::key`] shows a row.

/// A table of the file as a struct with a field for each key, and `also` keys that are read by hand.
macro_rules! table {
    (
        $(#[doc = $about:literal])+
        $head:literal $type:ident $((is_example: $is_example:literal))? {
            $(
                $(#[doc = $text:literal])+
                $field:ident $(as $key:ident)?: $value:ty = $default:tt, $kind:expr, $applies:ident;
            )+
        }
        $(also $more:expr)?
    ) => {
        $(#[doc = $about])+
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct $type {
            $($(#[doc = $text])+ pub $field: $value,)+
        }

        impl Default for $type {
            fn default() -> Self {
                Self { $($field: Self::TABLE.default(table!(@ $field $($key)?)),)+ }
            }
        }

        impl $type {
            pub(super) const TABLE: &'static $crate::config::key::Table = &$crate::config::key::Table {
                head: $head,
                keys: &[
                    &[$($crate::config::key::Key {
                        name: table!(@ $field $($key)?),
                        default: stringify!($default),
                        kind: $kind,
                        applies: $crate::config::key::Applies::$applies,
                        text: &[$($text),+],
                    }),+],
                    $($more)?
                ],
                is_example: table!(? $($is_example)?),
                text: &[$($about),+],
            };

            /// Reads the section; missing keys are taken from `default`.
            pub(super) fn read(section: &$crate::config::reader::Section<'_>, default: Self) -> Self {
                Self { $($field: section.read(table!(@ $field $($key)?), default.$field),)+ }
            }

            pub(super) fn settings(&self) -> Vec<$crate::config::key::Setting> {
                vec![$(Self::TABLE.setting(table!(@ $field $($key)?), &self.$field)),+]
            }
        }
    };
    (?) => { false };
    (? $flag:literal) => { $flag };
    (@ $field:ident) => { stringify!($field) };
    (@ $field:ident $key:ident) => { stringify!($key) };
}

pub(super) use table;
