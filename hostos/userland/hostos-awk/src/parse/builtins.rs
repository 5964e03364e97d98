//! The names of the built-in functions, and how many arguments each takes.

use crate::ast::Builtin::{self, *};

/// A function's name, implementation, and minimum and maximum number of arguments.
type Row = (&'static str, Builtin, usize, usize);

const POSIX: &[Row] = &[
    ("atan2", Math(|x| x[0].atan2(x[1])), 2, 2),
    ("close", Close, 1, 1),
    ("cos", Math(|x| x[0].cos()), 1, 1),
    ("exp", Math(|x| x[0].exp()), 1, 1),
    ("fflush", Fflush, 0, 1),
    ("gsub", Sub { is_global: true }, 2, 3),
    ("index", Index, 2, 2),
    ("int", Math(|x| x[0].trunc()), 1, 1),
    ("length", Length, 0, 1),
    ("log", Math(|x| x[0].ln()), 1, 1),
    ("match", Match, 2, 3),
    ("rand", Rand, 0, 0),
    ("sin", Math(|x| x[0].sin()), 1, 1),
    ("split", Split { by_matches: false }, 2, 4),
    ("sprintf", Sprintf, 1, usize::MAX),
    ("sqrt", Math(|x| x[0].sqrt()), 1, 1),
    ("srand", Srand, 0, 1),
    ("sub", Sub { is_global: false }, 2, 3),
    ("substr", Substr, 2, 3),
    ("system", System, 1, 1),
    ("tolower", ToLower, 1, 1),
    ("toupper", ToUpper, 1, 1),
];

/// The functions that gawk adds to POSIX. Their names are not reserved, because a POSIX program may use them for its
/// own variables and functions.
const GAWK: &[Row] = &[
    ("and", Bits(|a, b| a & b), 2, usize::MAX),
    ("asort", Sort { by_index: false }, 1, 3),
    ("asorti", Sort { by_index: true }, 1, 3),
    ("compl", Math(|x| (!(x[0] as u64) & ((1 << f64::MANTISSA_DIGITS) - 1)) as f64), 1, 1),
    ("gensub", Gensub, 3, 4),
    ("isarray", IsArray, 1, 1),
    ("lshift", Bits(|a, b| a.unbounded_shl(b.min(64) as u32)), 2, 2),
    ("mktime", Mktime, 1, 2),
    ("or", Bits(|a, b| a | b), 2, usize::MAX),
    ("patsplit", Split { by_matches: true }, 2, 4),
    ("rshift", Bits(|a, b| a.unbounded_shr(b.min(64) as u32)), 2, 2),
    ("strftime", Strftime, 0, 3),
    ("strtonum", Strtonum, 1, 1),
    ("systime", Math(|_| crate::time::now()), 0, 0),
    ("typeof", TypeOf, 1, 1),
    ("xor", Bits(|a, b| a ^ b), 2, usize::MAX),
];

pub(super) fn is_reserved(name: &str) -> bool {
    POSIX.iter().any(|row| row.0 == name)
}

pub(super) fn find(name: &str) -> Option<Row> {
    POSIX.iter().chain(GAWK).find(|row| row.0 == name).copied()
}
