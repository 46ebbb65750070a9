//! The signed text, as a template that each request fills in.

use crate::model::header_name::is_header_name;

/// The maximum number of parts in a signed text. The bound lets them be collected without a heap allocation.
pub(super) const MAX_PARTS: usize = 32;

/// The signed text, with placeholders for values from the request. They are expanded in one pass, so request data is never
/// interpreted as a placeholder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    pub pieces: Vec<Piece>,
}

/// A part of the signed text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    Literal(String),
    /// `{body}`: the bytes as received, or after decompression.
    Body,
    /// `{ts}`: the timestamp text as sent, not its parsed value.
    Timestamp,
    /// `{header:NAME}`: the first value of that header.
    Header(String),
    /// `{method}`: in upper case, as received.
    Method,
    /// `{path}`: as received, without the query.
    Path,
    /// `{query}`: as received, without the question mark; empty if there is no query.
    Query,
    /// `{url}`: the URL registered with the provider, followed by the query as received.
    Url,
    /// `{url:unescaped}`: like `{url}`, but with the escapes of `:/?@!$'()*,;`, and no others, decoded in the query.
    UrlUnescaped,
    /// `{form}`: the names and values of a form's fields, decoded, sorted, deduplicated and concatenated without
    /// separators. A non-form body adds nothing, and is authenticated by its SHA-256 in the query field `bodySHA256`.
    Form,
}

/// The reason that a template is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error(
        "has the unknown placeholder {{{0}}}; expected one of {{body}}, {{ts}}, {{header:NAME}}, {{method}}, {{path}}, \
         {{query}}, {{url}}, {{url:unescaped}} and {{form}}"
    )]
    UnknownPlaceholder(String),
    #[error("has the invalid header name {0:?}")]
    NotAHeaderName(String),
    #[error("opens a placeholder with {{ and does not close it")]
    Unclosed,
    #[error("has too many parts")]
    TooManyParts,
}

impl Template {
    /// Parses a template such as `v0:{ts}:{body}`.
    ///
    /// # Errors
    ///
    /// A placeholder is invalid or unclosed, or the template has too many parts.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some((literal, after_brace)) = rest.split_once('{') {
            let (placeholder, tail) = after_brace.split_once('}').ok_or(TemplateError::Unclosed)?;
            if !literal.is_empty() {
                pieces.push(Piece::Literal(literal.to_owned()));
            }
            pieces.push(Piece::placeholder(placeholder)?);
            rest = tail;
        }
        if !rest.is_empty() {
            pieces.push(Piece::Literal(rest.to_owned()));
        }

        let template = Self { pieces };
        if template.is_bounded() { Ok(template) } else { Err(TemplateError::TooManyParts) }
    }

    /// Returns whether the template expands to at most `MAX_PARTS` parts.
    pub(super) fn is_bounded(&self) -> bool {
        self.pieces.iter().map(Piece::parts).sum::<usize>() <= MAX_PARTS
    }

    /// Whether the signature covers the body.
    pub fn covers_body(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Body | Piece::Form))
    }

    /// Whether the signature covers the URL registered with the provider.
    pub fn covers_url(&self) -> bool {
        self.pieces.iter().any(|piece| matches!(piece, Piece::Url | Piece::UrlUnescaped))
    }

    /// Whether the signature covers the timestamp in the header `name`, as either `{ts}` or `{header:NAME}`.
    pub(crate) fn covers_timestamp(&self, name: &str) -> bool {
        self.pieces.iter().any(|piece| match piece {
            Piece::Timestamp => true,
            Piece::Header(header) => header.eq_ignore_ascii_case(name),
            Piece::Literal(_)
            | Piece::Body
            | Piece::Method
            | Piece::Path
            | Piece::Query
            | Piece::Url
            | Piece::UrlUnescaped
            | Piece::Form => false,
        })
    }
}

impl Piece {
    fn placeholder(text: &str) -> Result<Self, TemplateError> {
        if let Some(name) = text.strip_prefix("header:") {
            if !is_header_name(name) {
                return Err(TemplateError::NotAHeaderName(name.to_owned()));
            }
            return Ok(Self::Header(name.to_owned()));
        }

        match text {
            "body" => Ok(Self::Body),
            "ts" => Ok(Self::Timestamp),
            "method" => Ok(Self::Method),
            "path" => Ok(Self::Path),
            "query" => Ok(Self::Query),
            "url" => Ok(Self::Url),
            "url:unescaped" => Ok(Self::UrlUnescaped),
            "form" => Ok(Self::Form),
            _other => Err(TemplateError::UnknownPlaceholder(text.to_owned())),
        }
    }

    /// Returns the maximum number of parts that this piece expands to. A URL has three: the base, `?` and the query.
    const fn parts(&self) -> usize {
        match self {
            Self::Url | Self::UrlUnescaped => 3,
            Self::Literal(_)
            | Self::Body
            | Self::Timestamp
            | Self::Header(_)
            | Self::Method
            | Self::Path
            | Self::Query
            | Self::Form => 1,
        }
    }
}
