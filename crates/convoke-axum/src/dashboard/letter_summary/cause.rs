/// The longest part of an error that tells letters apart.
const CAUSE_CHARS_MAX: usize = 400;

/// The errors of a letter without what differs from message to message, such as ids, numbers and times: letters of one cause have
/// the same text.
pub(super) fn cause(errors: &[String]) -> String {
    let text: String = errors.join(": ").chars().take(CAUSE_CHARS_MAX).collect();
    let is_word = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut cause = String::with_capacity(text.len());
    let mut rest = &*text;
    while let Some(first) = rest.chars().next() {
        let end = rest.find(|c| is_word(c) != is_word(first)).unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        cause.push_str(if part.contains(|c: char| c.is_numeric()) { "#" } else { part });
        rest = after;
    }
    cause
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(one: &str, other: &str, same: bool) {
        let of = |text: &str| cause(&["the order was not stored".to_owned(), text.to_owned()]);
        assert_eq!(of(one) == of(other), same, "{} | {}", of(one), of(other));
    }

    #[test]
    fn errors_that_differ_in_ids_and_numbers_have_one_cause() {
        check(
            "order 01a2840f-3d63-7000-8000-000000000001 is unknown",
            "order 01a2840f-4e71-7000-8000-0000000000ff is unknown",
            true,
        );
        check("no answer from 10.0.0.7:5432 after 1.5s", "no answer from 10.0.0.12:5432 after 20ms", true);
        check("the mail server refused the connection", "the mail server is full", false);
    }
}
