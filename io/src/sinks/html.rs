//! Extracts the words of an error page, whose reason often follows a long style sheet.
//!
//! This is no HTML parser. Its result is only shown as text, so a page that it misreads costs a garbled quotation.

use http::HeaderMap;
use http::header::CONTENT_TYPE;

/// The elements whose content is not text for a reader.
const HIDDEN_ELEMENTS: [&str; 4] = ["script", "style", "svg", "template"];

/// The elements that do not interrupt a sentence.
const INLINE_ELEMENTS: [&str; 9] = ["a", "b", "code", "em", "i", "q", "small", "span", "strong"];

const ENTITIES: [(&str, &str); 10] = [
    ("&lt;", "<"),
    ("&gt;", ">"),
    ("&quot;", "\""),
    ("&apos;", "'"),
    ("&#39;", "'"),
    ("&#x27;", "'"),
    ("&#x2F;", "/"),
    ("&nbsp;", " "),
    ("&mdash;", "-"),
    ("&amp;", "&"),
];

const SEPARATOR: &str = " · ";

pub(super) fn is_declared(headers: &HeaderMap) -> bool {
    let content_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes().to_ascii_lowercase());
    content_type.is_some_and(|value| value.starts_with(b"text/html"))
}

/// Many frameworks declare any text as HTML, so only the body decides.
pub(super) fn is_page(body: &str) -> bool {
    let Some(tag) = body.trim_start_matches('\u{feff}').trim_start().strip_prefix('<') else {
        return false;
    };
    let starts =
        ["!doctype", "!--", "html", "head", "body", "title", "h1", "h2", "div", "p", "pre", "br"];
    starts.iter().any(|start| element_name(tag).eq_ignore_ascii_case(start))
}

/// Returns about `max_bytes` of the page's blocks of text, each once: a heading often repeats the title. The page may be cut off.
pub(super) fn words(page: &str, max_bytes: usize) -> String {
    let mut blocks = Vec::<String>::new();
    let mut block = String::new();
    let mut bytes = 0;
    let mut rest = page.trim_start_matches('\u{feff}');
    while !rest.is_empty() && bytes < max_bytes {
        let (text, tag) = rest.split_once('<').unwrap_or((rest, ""));
        block += text;
        let name = element_name(tag.trim_prefix('/')).to_ascii_lowercase();
        rest = after_markup(tag, &name);
        if INLINE_ELEMENTS.contains(&name.as_str()) && !rest.is_empty() {
            continue;
        }

        let line = Vec::from_iter(std::mem::take(&mut block).split_whitespace()).join(" ");
        let line = ENTITIES.iter().fold(line, |line, (entity, text)| line.replace(entity, text));
        if !line.is_empty() && !blocks.contains(&line) {
            bytes += line.len();
            blocks.push(line);
        }
    }

    if blocks.is_empty() {
        "(an HTML page without text)".to_owned()
    } else {
        blocks.join(SEPARATOR)
    }
}

fn element_name(tag: &str) -> &str {
    if tag.starts_with("!--") {
        return "!--";
    }
    tag.split(|c: char| c.is_whitespace() || c == '>' || c == '/').next().unwrap_or_default()
}

/// Returns the rest of the page after a tag, a comment or a hidden element. `tag` follows its `<`.
fn after_markup<'a>(tag: &'a str, name: &str) -> &'a str {
    let after = |text: &'a str, end: &str| {
        let is_end = |window: &[u8]| window.eq_ignore_ascii_case(end.as_bytes());
        text.as_bytes().windows(end.len()).position(is_end).map_or("", |at| &text[at + end.len()..])
    };

    if name == "!--" {
        after(tag, "-->")
    } else if HIDDEN_ELEMENTS.contains(&name) && !tag.starts_with('/') {
        after(after(tag, &format!("</{name}")), ">")
    } else {
        after(tag, ">")
    }
}

#[cfg(test)]
#[test]
fn a_page_is_reduced_to_its_words() {
    for (page, expected) in [
        (
            "<!DOCTYPE html><title>403 Forbidden</title><STYLE>p > a { margin: 0 }</Style><h1>403 Forbidden</h1>\n\
             <!-- <p>old</p> --><p class=x>The <b>form</b>\n token &amp;lt; is missing.</p>",
            "403 Forbidden · The form token &lt; is missing.",
        ),
        ("<pre>Cannot POST &#x2F;é</pre><script>if (a <", "Cannot POST /é"),
        ("<p>cut <a hr", "cut"),
        ("<html><style>body {", "(an HTML page without text)"),
    ] {
        assert!(is_page(page));
        assert_eq!(words(page, 100), expected);
    }
    assert!(!is_page("<Response><Say>Hello</Say></Response>") && !is_page("a < b"));
}
