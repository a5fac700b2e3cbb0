//! Headers of an upload that come back with each download. They are parsed and written anew: no download says what nobody
//! understood.
use axum::http::{
    HeaderMap, StatusCode,
    header::{CONTENT_DISPOSITION, CONTENT_TYPE},
};
use convoke::http::ProblemDetails;
use headers::{ContentType, HeaderMapExt};

use super::problem::refused;

/// The longest header that is kept.
const HEADER_BYTES_MAX: usize = 1024;

/// The headers that are kept of an upload.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeptHeaders {
    pub(super) content_type: String,
    pub(super) content_disposition: Option<String>,
}

impl KeptHeaders {
    /// Takes them out of a request.
    ///
    /// # Errors
    /// When one is malformed, too long, or there twice.
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, ProblemDetails> {
        for name in [CONTENT_TYPE, CONTENT_DISPOSITION] {
            let mut values = headers.get_all(&name).iter();
            if values.next().is_some_and(|value| value.len() > HEADER_BYTES_MAX) || values.next().is_some() {
                let text = format!("`{name}` may appear only once, with at most {HEADER_BYTES_MAX} bytes");
                return Err(refused(StatusCode::BAD_REQUEST, text));
            }
        }
        let content_type = headers.typed_try_get::<ContentType>().map_err(|_| {
            refused(StatusCode::BAD_REQUEST, "`Content-Type` is malformed: write it like `text/plain`")
        })?;
        let content_disposition = match headers.get(CONTENT_DISPOSITION) {
            None => None,
            Some(value) => {
                Some(std::str::from_utf8(value.as_bytes()).ok().and_then(disposition).ok_or_else(|| {
                    let text =
                        "`Content-Disposition` is malformed: write it like `attachment; filename=\"a.pdf\"`";
                    refused(StatusCode::BAD_REQUEST, text)
                })?)
            }
        };
        let content_type = content_type.unwrap_or_else(ContentType::octet_stream).to_string();
        Ok(Self { content_type, content_disposition })
    }
}

/// Writes a disposition anew: its type and its file name, without folders.
fn disposition(value: &str) -> Option<String> {
    let mut parts = split_parameters(value)?.into_iter();
    let kind = parts.next()?.to_ascii_lowercase();
    if !["attachment", "inline"].contains(&&*kind) {
        return None;
    }
    let (mut written, mut seen) = (kind, Vec::new());
    for part in parts {
        let (name, value) = part.split_once('=')?;
        let name = name.trim().to_ascii_lowercase();
        let (name, value) = match &*name {
            "filename" => written_name(&file_name(&unquoted(value.trim())?)?),
            "filename*" => ("filename*", extended(value.trim())?),
            _ => return None,
        };
        if seen.contains(&name) {
            return None;
        }
        written.push_str(&format!("; {name}={value}"));
        seen.push(name);
    }
    Some(written)
}

/// Splits at the semicolons that are not in quotes. `None`: a quote does not end.
fn split_parameters(value: &str) -> Option<Vec<String>> {
    let (mut parts, mut quotes, mut escaped) = (vec![String::new()], false, false);
    for c in value.chars() {
        match c {
            ';' if !quotes => {
                parts.push(String::new());
                continue;
            }
            '"' if !escaped => quotes = !quotes,
            _ => {}
        }
        escaped = c == '\\' && quotes && !escaped;
        parts.last_mut()?.push(c);
    }
    let parts: Vec<_> = parts.iter().map(|part| part.trim().to_owned()).collect();
    (!quotes).then_some(parts)
}

/// The text of a token or of a quoted string.
fn unquoted(value: &str) -> Option<String> {
    let Some(quoted) = value.strip_prefix('"') else {
        let is_token = |c: char| c.is_ascii_graphic() && !"\"(),/:;<=>?@[\\]{}".contains(c);
        return (!value.is_empty() && value.chars().all(is_token)).then(|| value.to_owned());
    };
    let (mut text, mut chars) = (String::new(), quoted.strip_suffix('"')?.chars());
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.push(chars.next()?),
            '"' => return None,
            c => text.push(c),
        }
    }
    Some(text)
}

/// The parameter for a file name: one that is not ASCII is written in percents.
fn written_name(name: &str) -> (&'static str, String) {
    if name.is_ascii() {
        return ("filename", format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\"")));
    }
    let encoded = name.bytes().map(|byte| match byte {
        b'-' | b'.' | b'_' => char::from(byte).to_string(),
        _ if byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    });
    ("filename*", format!("UTF-8''{}", encoded.collect::<String>()))
}

/// The last part of a path, in the words of any system.
fn file_name(path: &str) -> Option<String> {
    let name = path.rsplit(['/', '\\']).next().unwrap_or_default();
    let is_name = !["", ".", ".."].contains(&name) && !name.chars().any(char::is_control);
    is_name.then(|| name.to_owned())
}

/// `UTF-8''` and a percent-encoded name.
fn extended(value: &str) -> Option<String> {
    let (charset, rest) = value.split_once('\'')?;
    let (_language, encoded) = rest.split_once('\'')?;
    let is_encoded = |c: char| c.is_ascii_alphanumeric() || "!#$&+-.^_`|~%".contains(c);
    let fits =
        charset.eq_ignore_ascii_case("utf-8") && !encoded.is_empty() && encoded.chars().all(is_encoded);
    // An encoded separator could make a path of it again.
    let lower = encoded.to_ascii_lowercase();
    let is_path = ["%2f", "%5c", "%0", "%1", "%7f"].iter().any(|part| lower.contains(part));
    (fits && !is_path).then(|| format!("UTF-8''{encoded}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(given: &str, expected: Option<&str>) {
        assert_eq!(disposition(given).as_deref(), expected, "{given:?}");
    }

    #[test]
    fn a_disposition_comes_back_with_its_file_name() {
        check("attachment", Some("attachment"));
        check("attachment; filename=\"demo.pdf\"", Some("attachment; filename=\"demo.pdf\""));
        check("Inline;filename=demo.pdf", Some("inline; filename=\"demo.pdf\""));
        check(r#"attachment; filename="a;\"b\".txt""#, Some(r#"attachment; filename="a;\"b\".txt""#));
        check(
            "attachment; filename=\"x\"; filename*=UTF-8''%e2%82%ac.txt",
            Some("attachment; filename=\"x\"; filename*=UTF-8''%e2%82%ac.txt"),
        );
    }

    #[test]
    fn a_file_name_may_have_any_letters() {
        let written = "attachment; filename*=UTF-8''Gr%C3%B6%C3%9Fe%201.txt";
        check("attachment; filename=\"Größe 1.txt\"", Some(written));
        check(written, Some(written));
    }

    #[test]
    fn a_file_name_has_no_folder() {
        check("attachment; filename=\"../../etc/passwd\"", Some("attachment; filename=\"passwd\""));
        check(r#"attachment; filename="C:\\temp\\x.exe""#, Some("attachment; filename=\"x.exe\""));
        check("attachment; filename*=UTF-8''..%2fpasswd", None);
    }

    #[test]
    fn what_nobody_understands_is_refused() {
        for given in [
            "",
            "form-data; name=x",
            "attachment; filename",
            "attachment; filename=\"x",
            "attachment; filename=\"\"",
            "attachment; filename=\"..\"",
            "attachment; filename=a b",
            "attachment; filename=a; filename=b",
            "attachment; other=x",
            "attachment; filename*=latin1''x",
        ] {
            check(given, None);
        }
    }
}
