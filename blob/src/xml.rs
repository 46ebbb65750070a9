//! A bounded parser for untrusted XML responses. A document is accepted in full or rejected.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::{BytesRef, BytesStart, Event};

use super::answer::one_line;

/// The maximum nesting depth: twice what any store produces.
const DEPTH_MAX: usize = 16;

/// The maximum text size of one element, in bytes. A key has up to 1,024, and a token a few hundred more.
const TEXT_MAX_BYTES: usize = 64 << 10;

/// A document is invalid, or is not the expected one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum XmlError {
    #[error("it is not UTF-8")]
    NotUtf8,
    #[error("invalid XML: {0}")]
    Malformed(String),
    #[error("its elements are nested deeper than {DEPTH_MAX}")]
    TooDeep,
    #[error("an element's text is longer than {TEXT_MAX_BYTES} bytes")]
    TooLong,
    #[error("the XML document is truncated")]
    CutOff,
    /// The document is XML, but its content is unexpected.
    #[error("{0}")]
    Unexpected(&'static str),
}

/// An element whose end tag has been read.
pub(crate) struct Element<'a> {
    /// The names from the root to this element, without namespace prefixes.
    pub path: &'a [&'a str],
    /// The element's own text, excluding that of its children.
    pub text: &'a str,
    /// Whether it has `Encoded="true"`, which Azure uses to mark percent-encoded text.
    pub is_encoded: bool,
}

/// The elements that are not closed yet, from the root inwards.
#[derive(Default)]
struct OpenElements {
    stack: Vec<OpenElement>,
    root_is_closed: bool,
}

struct OpenElement {
    name: String,
    /// The text so far.
    text: String,
    is_encoded: bool,
}

/// Parses a complete document, and calls `on_end` at the end of each element.
///
/// # Errors
/// The document is malformed, is truncated or exceeds a limit, or `on_end` failed. `on_end` may already have been called
/// for earlier elements.
pub(crate) fn read(
    document: &[u8],
    mut on_end: impl FnMut(&Element<'_>) -> Result<(), XmlError>,
) -> Result<(), XmlError> {
    let text = std::str::from_utf8(document).map_err(|_| XmlError::NotUtf8)?;
    let mut reader = Reader::from_str(text);
    let mut open = OpenElements::default();

    loop {
        match reader.read_event().map_err(malformed)? {
            Event::Start(start) => open.begin(&start)?,
            Event::Empty(empty) => {
                open.begin(&empty)?;
                open.end(&mut on_end)?;
            }
            Event::End(_) => open.end(&mut on_end)?,

            // The reader splits an element's text at each CDATA section and reference.
            Event::Text(text) => open.append_text(&text.xml10_content())?,
            Event::CData(text) => open.append_text(&text.xml10_content())?,
            Event::GeneralRef(reference) => open.append_text(&resolve_reference(&reference)?)?,

            Event::Decl(_) | Event::Comment(_) | Event::PI(_) => {}
            Event::DocType(_) => {
                return Err(XmlError::Unexpected("the XML document has a DOCTYPE declaration"));
            }
            Event::Eof if open.root_is_closed && open.stack.is_empty() => return Ok(()),
            Event::Eof => return Err(XmlError::CutOff),
        }
    }
}

/// Like [`read`], for callers that need only paths and texts.
///
/// # Errors
/// As [`read`].
pub fn elements(document: &[u8], mut each: impl FnMut(&[&str], &str)) -> Result<(), XmlError> {
    read(document, |element| {
        each(element.path, element.text);
        Ok(())
    })
}

impl OpenElements {
    fn begin(&mut self, start: &BytesStart<'_>) -> Result<(), XmlError> {
        if self.stack.len() >= DEPTH_MAX {
            return Err(XmlError::TooDeep);
        }
        if self.stack.is_empty() && self.root_is_closed {
            return Err(XmlError::Unexpected("the XML document has two root elements"));
        }
        self.stack.push(OpenElement {
            name: start.local_name().as_ref().to_owned(),
            text: String::new(),
            is_encoded: has_encoded_attribute(start)?,
        });
        Ok(())
    }

    /// Closes the innermost element. The reader has already checked that the start and end tags match.
    fn end(
        &mut self,
        on_end: &mut impl FnMut(&Element<'_>) -> Result<(), XmlError>,
    ) -> Result<(), XmlError> {
        let path: Vec<&str> = self.stack.iter().map(|element| element.name.as_str()).collect();
        let (text, is_encoded) = match self.stack.last() {
            Some(element) => (element.text.as_str(), element.is_encoded),
            None => ("", false),
        };
        on_end(&Element { path: &path, text, is_encoded })?;

        self.stack.pop();
        self.root_is_closed = self.stack.is_empty();
        Ok(())
    }

    /// Appends to the text of the innermost element.
    fn append_text(&mut self, more: &str) -> Result<(), XmlError> {
        let Some(element) = self.stack.last_mut() else {
            // Some stores start their documents with a byte order mark.
            if more.trim_start_matches('\u{feff}').trim().is_empty() {
                return Ok(());
            }
            return Err(XmlError::Unexpected("the XML document has text outside its root element"));
        };

        if element.text.len() + more.len() > TEXT_MAX_BYTES {
            return Err(XmlError::TooLong);
        }
        element.text.push_str(more);
        Ok(())
    }
}

/// Truncates the parser's message, because it quotes names, which may be long.
/// The parser's own message names only the kind of the fault, and its source describes it.
fn malformed(error: impl std::error::Error) -> XmlError {
    XmlError::Malformed(one_line(&error.source().unwrap_or(&error).to_string()))
}

fn has_encoded_attribute(start: &BytesStart<'_>) -> Result<bool, XmlError> {
    for attribute in start.attributes() {
        let attribute = attribute.map_err(malformed)?;
        if attribute.key.into_inner() == "Encoded" {
            return Ok(&*attribute.value == "true");
        }
    }
    Ok(false)
}

/// Resolves a character or entity reference (`&...;`).
fn resolve_reference(reference: &BytesRef<'_>) -> Result<String, XmlError> {
    if let Some(character) = reference.resolve_char_ref().map_err(malformed)? {
        return Ok(character.to_string());
    }
    let known = resolve_predefined_entity(reference);
    known
        .map(str::to_owned)
        .ok_or(XmlError::Unexpected("the XML document refers to an undefined entity"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn parse(xml: &str) -> Result<Vec<String>, XmlError> {
        let mut parse = Vec::new();
        read(xml.as_bytes(), |element| {
            let sign = if element.is_encoded { "%" } else { "=" };
            parse.push(format!("{}{sign}{}", element.path.join("/"), element.text));
            Ok(())
        })?;
        Ok(parse)
    }

    #[test]
    fn elements_are_told_as_they_end_with_their_own_text() {
        let xml = "\u{feff}\n  <?xml version=\"1.0\"?><!-- a --><n:a xmlns:n=\"x\" b='c'>1<b>&lt;&#228;&#x1;<![CDATA[<&]]></b>2<c/> </n:a>\n";
        assert_eq!(parse(xml), Ok(vec!["a/b=<ä\u{1}<&".into(), "a/c=".into(), "a=12 ".into()]));
    }

    #[test]
    fn what_is_no_whole_document_is_an_error() {
        let deep = "<a>".repeat(DEPTH_MAX + 1) + &"</a>".repeat(DEPTH_MAX + 1);
        let long = format!("<a>{}</a>", "x".repeat(TEXT_MAX_BYTES + 1));
        for xml in [
            "",
            " ",
            "<a>",
            "<a><b></a>",
            "<a></b>",
            "</a>",
            "<a/><b/>",
            "text",
            "<a/>text",
            "<a>&nbsp;</a>",
            "<a>&#0;</a>",
            "<a>&#xd800;</a>",
            "<a>&amp</a>",
            "<!DOCTYPE a><a/>",
            "<a",
            "<a b=",
            "<a><![CDATA[",
            "<a><!--",
            &deep,
            &long,
        ] {
            assert!(parse(xml).is_err(), "{}", &xml[..xml.len().min(60)]);
        }
        assert!(elements(b"<a>\xff</a>", |_, _| {}) == Err(XmlError::NotUtf8));
    }

    #[test]
    fn whatever_is_cut_off_is_an_error_at_every_byte() {
        let whole = "<?xml version=\"1.0\"?><Error><Code>a&amp;b</Code><Name/></Error>";
        assert!(parse(whole).is_ok());
        for end in 0..whole.len() {
            assert!(parse(&whole[..end]).is_err(), "{end}");
        }
        let bomb = "<!DOCTYPE a [<!ENTITY b \"bb\">]><a>&b;</a>";
        assert_eq!(
            parse(bomb),
            Err(XmlError::Unexpected("the XML document has a DOCTYPE declaration"))
        );
    }

    #[test]
    fn a_name_is_not_repeated_beyond_a_sentence() {
        let xml = format!("<a></{}>", "b".repeat(9_999));
        let error = elements(xml.as_bytes(), |_, _| {}).unwrap_err().to_string();
        assert_eq!(error.len(), "invalid XML: ".len() + 300);
        assert!(error.contains("</bbb"), "{error}");
        let lines = elements(b"<a></b\nc>", |_, _| {}).unwrap_err().to_string();
        assert!(!lines.contains('\n'), "{lines}");
    }

    #[test]
    fn what_is_said_to_be_encoded_is_told_and_so_is_what_whoever_reads_makes_of_it() {
        let document = "<a><b Encoded=\"true\">x</b><b Encoded='false'/><b/></a>";
        let expected = ["a/b%x", "a/b=", "a/b=", "a="].map(str::to_owned);
        assert_eq!(parse(document), Ok(expected.into()));
        let no = XmlError::Unexpected("no");
        assert_eq!(read(b"<a/>", |_| Err(no.clone())), Err(no.clone()));
    }
}
