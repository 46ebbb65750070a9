//! An S3 server in memory. It has the bucket `hooks`, and accepts only the access key `service`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use serde_json::{Value, json};

use super::worker::{Answer, Seen, Worker};

/// The server's treatment of conditional writes.
#[derive(Clone, Copy, PartialEq)]
pub enum Conditions {
    Enforced,
    Ignored,
    Rejected,
}

pub struct Contents {
    pub objects: BTreeMap<String, Bytes>,
    /// Holds a move of the archive where it is.
    pub rejects_segments: bool,
    /// Reports a delete marker for each delete.
    pub has_versions: bool,
    conditions: Conditions,
}

pub struct Bucket {
    pub server: Worker,
    contents: Arc<Mutex<Contents>>,
}

impl Bucket {
    pub async fn start(conditions: Conditions) -> Self {
        let contents = Contents {
            objects: BTreeMap::new(),
            rejects_segments: false,
            has_versions: false,
            conditions,
        };
        let contents = Arc::new(Mutex::new(contents));
        let shared = Arc::clone(&contents);
        let server = Worker::deciding(move |request| {
            shared.lock().unwrap().respond(request).header("x-amz-request-id", "1")
        });
        Self { server: server.await, contents }
    }

    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }

    pub fn url(&self, name: &str) -> String {
        format!("s3://hooks/{name}?endpoint={}", self.server.url(""))
    }

    /// Returns the section `storage` of a node that uses this bucket.
    pub fn storage(&self, key_prefix: &str) -> Value {
        let s3 = json!({
            "bucket": "hooks", "endpoint": self.server.url(""), "access_key_id": "service", "secret_access_key": "secret",
            "breaker_failures": 0,
        });
        json!({"type": "s3", "probe": false, "s3": s3, "key_prefix": key_prefix})
    }
}

impl Contents {
    fn respond(&mut self, request: &Seen) -> Answer {
        if !request.header("authorization").is_some_and(|value| value.contains("=service/")) {
            return error(403, "InvalidAccessKeyId");
        }

        let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
        let path = path.replace("%3D", "=");
        let key = path.trim_start_matches("/hooks").trim_start_matches('/');
        let is_conditional =
            request.header("if-none-match").is_some() && self.conditions != Conditions::Ignored;

        match (request.method.as_str(), self.objects.get(key)) {
            ("GET", _) if key.is_empty() => self.list(query),
            ("POST", _) => error(501, "NotImplemented"),
            ("PUT", _) if is_conditional && self.conditions == Conditions::Rejected => {
                error(501, "NotImplemented")
            }
            ("PUT", Some(_)) if is_conditional => error(412, "PreconditionFailed"),
            ("PUT", _) if self.rejects_segments && key.contains("/seg-") => {
                error(403, "AccessDenied")
            }
            ("PUT", _) => {
                self.objects.insert(key.to_owned(), request.body.clone());
                Answer::status(200)
            }
            ("DELETE", _) => {
                self.objects.remove(key);
                Answer::status(204).header("x-amz-delete-marker", self.has_versions.to_string())
            }
            (_, None) => error(404, "NoSuchKey"),
            (_, Some(object)) => read(object, request.header("range")),
        }
    }

    fn list(&self, query: &str) -> Answer {
        let query: BTreeMap<_, _> = url::form_urlencoded::parse(query.as_bytes()).collect();
        let parameter = |name: &str| query.get(name).map_or("", AsRef::as_ref);
        let (prefix, after) = (parameter("prefix"), parameter("start-after"));

        let mut rows = Vec::new();
        for (key, object) in self.objects.iter().filter(|(key, _)| key.as_str() > after) {
            let Some(name) = key.strip_prefix(prefix) else { continue };
            rows.push(match name.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((directory, _)) => {
                    format!(
                        "<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>"
                    )
                }
                None => {
                    format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", object.len())
                }
            });
        }
        rows.dedup();

        let rows = rows.concat();
        let page =
            format!("<ListBucketResult><IsTruncated>false</IsTruncated>{rows}</ListBucketResult>");
        Answer::status(200).body(page)
    }
}

fn read(object: &Bytes, range: Option<String>) -> Answer {
    let Some(range) = range else {
        return Answer::status(200)
            .header("content-length", object.len().to_string())
            .body(object.clone());
    };

    let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
    let (first, last) =
        (first.parse().unwrap(), last.parse::<usize>().unwrap().min(object.len() - 1));
    if first > last {
        return error(416, "InvalidRange");
    }
    let range = format!("bytes {first}-{last}/{}", object.len());
    Answer::status(206).header("content-range", range).body(object.slice(first..=last))
}

fn error(status: u16, code: &str) -> Answer {
    Answer::status(status).body(format!("<Error><Code>{code}</Code></Error>"))
}
