//! The table in which directives are declared.
//!
//! A row such as `"Nice" => pub nice: Option<i32> = section.parsed(key, nice);` declares a field and says how to read
//! it. The row also marks the key as implemented, both for the warnings and for `docs/reference/units.md`. Rows are
//! read in order and may use earlier fields. A row names several keys if they set one value together. A row names no
//! key if the keys that it reads are declared elsewhere, as in the table of a nested struct.

/// Defines the struct, its `KEYS`, and the function that reads a section.
macro_rules! directives {
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident;
        $(#[$read_meta:meta])*
        $read_vis:vis fn $read:ident($section:ident, $key:ident $(, $argument:ident: $argument_type:ty)*);
        $($(#[$doc:meta])* $keys:literal => $field_vis:vis $field:ident: $type:ty = $value:expr;)*
    ) => {
        $(#[$meta])*
        $vis struct $name {
            $(#[doc = concat!("Keys: ", $keys, "\n")] $(#[$doc])* $field_vis $field: $type,)*
        }

        impl $name {
            pub(super) const KEYS: &'static str = concat!($($keys, " ",)*);

            $(#[$read_meta])*
            #[allow(unused_variables, clippy::redundant_locals, reason = "a row need not use its key")]
            $read_vis fn $read($section: &$crate::config::Section<'_> $(, $argument: $argument_type)*) -> Self {
                $(
                    let $key: &str = $keys;
                    let $field: $type = $value;
                )*
                Self { $($field,)* }
            }
        }
    };
}

pub(super) use directives;
