//! Names in the sentences of the page.

/// Returns up to two names, or a count such as "3 nodes".
pub(super) fn named<'a>(things: &str, names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let count = names.len();
    if count > 2 { format!("{count} {things}") } else { names.collect::<Vec<_>>().join(" and ") }
}
