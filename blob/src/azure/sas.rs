//! A shared access signature (SAS): a bearer token that grants the permissions listed in it.
//!
//! It is appended unchanged to the query of every request, and appears nowhere else.

use std::fmt;

use ankusa_core::model::percent;
use ankusa_core::model::verify::rfc3339_unix_s;
use url::Url;

/// A configured SAS, without its leading `?`.
pub struct Sas {
    query: String,
    /// The `sig` value, encoded and decoded. Text that contains either form is never reported.
    secrets: Vec<String>,
    starts: Option<SasTimestamp>,
    ends: Option<SasTimestamp>,
}

struct SasTimestamp {
    text: String,
    /// Seconds since the Unix epoch.
    at_s: i64,
}

impl SasTimestamp {
    fn parse(encoded: &str) -> Option<Self> {
        let text = percent::decode(encoded)?.into_owned();
        let at_s = seconds(&text)?;
        Some(Self { text, at_s })
    }
}

impl fmt::Debug for Sas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sas")
    }
}

impl Sas {
    /// Parses a token.
    ///
    /// # Errors
    /// The token is invalid. The error does not quote it.
    pub fn new(token: &str) -> Result<Self, &'static str> {
        let query = token.trim_prefix('?');

        // Allow only characters that a URL leaves unchanged.
        let is_allowed = |byte: u8| {
            byte.is_ascii_graphic() && !matches!(byte, b'"' | b'#' | b'\'' | b'<' | b'>')
        };
        if !query.bytes().all(is_allowed) {
            return Err("contains characters that must be percent-encoded in a query");
        }

        let signature = parameter(query, "sig").filter(|signature| !signature.is_empty());
        let signature = signature.ok_or("is not a shared access signature: 'sig' is missing")?;
        let mut secrets = vec![signature.to_owned()];
        if let Some(decoded) = percent::decode(signature) {
            secrets.push(decoded.into_owned());
        }

        // The times only explain a rejected request, so missing or invalid ones are ignored.
        Ok(Self {
            secrets,
            starts: parameter(query, "st").and_then(SasTimestamp::parse),
            ends: parameter(query, "se").and_then(SasTimestamp::parse),
            query: query.to_owned(),
        })
    }

    /// Appends the token to the query of a URL.
    pub(crate) fn append(&self, url: &mut Url) {
        let query = match url.query() {
            Some(query) if !query.is_empty() => format!("{query}&{}", self.query),
            Some(_) | None => self.query.clone(),
        };
        url.set_query(Some(&query));
    }

    /// Returns whether `text` contains the signature.
    pub(crate) fn is_in(&self, text: &str) -> bool {
        self.secrets.iter().any(|secret| text.contains(secret))
    }

    /// Returns a message if the token has expired or is not yet valid at `now_s`, in seconds since the Unix epoch.
    pub(crate) fn lapse(&self, now_s: i64) -> Option<String> {
        if let Some(ends) = &self.ends
            && ends.at_s <= now_s
        {
            return Some(format!("the SAS token expired at {}", ends.text));
        }
        if let Some(starts) = &self.starts
            && starts.at_s > now_s
        {
            return Some(format!("the SAS token is not valid before {}", starts.text));
        }
        None
    }
}

/// Returns the first value of `name` in a query, still percent-encoded.
fn parameter<'a>(query: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| *key == name)?;
    Some(value)
}

/// Parses `2026-11-30`, `2026-11-30T10:00Z` or `2026-11-30T10:00:00Z` as Unix seconds. Ignores a fraction of a second.
fn seconds(text: &str) -> Option<i64> {
    let (date, time) = text.split_once('T').unwrap_or((text, "00:00Z"));

    let mut date = date.splitn(3, '-');
    let year = number(date.next()?)?;
    let month = number(date.next()?)?;
    let day = number(date.next()?)?;

    let mut time = time.strip_suffix('Z')?.splitn(3, ':');
    let hour = number(time.next()?)?;
    let minute = number(time.next()?)?;
    let second = time.next().unwrap_or("0");
    let (second, _fraction) = second.split_once('.').unwrap_or((second, ""));
    let second = number(second)?;

    // The RFC 3339 parser checks that the date and the time exist.
    let text = format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z");
    rfc3339_unix_s(text.as_bytes())
}

/// Parses one to four digits.
fn number(digits: &str) -> Option<i64> {
    let is_number = (1..=4).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    if is_number { digits.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const TOKEN: &str =
        "sv=2024-11-04&st=2026-11-30&se=2026-12-01T10%3A00%3A30Z&sr=c&sp=rwdl&sig=a%2Bb%2Fc%3D";

    #[test]
    fn it_goes_into_the_query_as_it_was_given() {
        for given in [TOKEN.to_owned(), format!("?{TOKEN}")] {
            let sas = Sas::new(&given).unwrap();
            let mut url = Url::parse("https://a.example/c/b").unwrap();
            sas.append(&mut url);
            assert_eq!(url.as_str(), format!("https://a.example/c/b?{TOKEN}"));
            url.set_query(Some("comp=list"));
            sas.append(&mut url);
            assert_eq!(url.as_str(), format!("https://a.example/c/b?comp=list&{TOKEN}"));
        }
        let odd = "sig=a+/~!$()*,:;@[]{}|^`\\%zz&a?b&=";
        let mut url = Url::parse("https://a.example/").unwrap();
        Sas::new(odd).unwrap().append(&mut url);
        assert_eq!(url.as_str(), format!("https://a.example/?{odd}"));
    }

    #[test]
    fn a_text_that_is_none_is_not_told() {
        for wrong in ["", "?", "se=2026-12-01", "sig=", "sig=a b", "sig=a#b", "sig=a'", "sig=ä"] {
            let why = Sas::new(wrong).unwrap_err();
            assert!(wrong.len() < 4 || !why.contains(wrong), "{why}");
        }
        let sas = Sas::new(TOKEN).unwrap();
        assert_eq!(format!("{sas:?}"), "Sas");
        assert!(sas.is_in("the url ...&sig=a%2Bb%2Fc%3D was wrong") && sas.is_in("(a+b/c=)"));
        assert!(!sas.is_in("sig sp=rwdl"));
    }

    #[test]
    fn it_is_worthless_from_its_end_on_and_before_its_start() {
        let sas = Sas::new(TOKEN).unwrap();
        let (start, end) = (1_795_996_800, 1_796_119_230);
        let early = "the SAS token is not valid before 2026-11-30";
        assert_eq!(sas.lapse(start - 1).as_deref(), Some(early));
        assert_eq!((sas.lapse(start), sas.lapse(end - 1)), (None, None));
        let expired = "the SAS token expired at 2026-12-01T10:00:30Z";
        assert_eq!(sas.lapse(end).as_deref(), Some(expired));
        // Times in a stored policy and invalid dates are ignored.
        for unsaid in ["si=policy&sig=a", "se=soon&sig=a", "se=2026-13-01&sig=a"] {
            assert_eq!(Sas::new(unsaid).unwrap().lapse(i64::MAX), None);
        }
    }

    #[test]
    fn all_documented_forms_of_a_date_are_understood() {
        let forms = [
            ("1970-01-01", Some(0)),
            ("2000-03-01T00:00Z", Some(951_868_800)),
            ("2024-02-29T23:59:59Z", Some(1_709_251_199)),
            ("2024-02-29T23:59:59.9999999Z", Some(1_709_251_199)),
            ("2024-02-31", None),
            ("2023-02-29T10:00Z", None),
            ("2024-02-29T24:00Z", None),
            ("2024-02-29T10:00:00", None),
            ("2024-02-29T10Z", None),
            ("99999-01-01", None),
            ("2024-1", None),
        ];
        for (text, expected) in forms {
            assert_eq!(seconds(text), expected, "{text}");
        }
    }
}
