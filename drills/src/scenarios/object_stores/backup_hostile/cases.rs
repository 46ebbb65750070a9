//! The changes that `backup_hostile` applies to a backup, and the result that each must have.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::harness::backup::target::{LATEST, manifest_key};
use crate::harness::backup::{MARKER, SIGNING_KEY};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::load::hmac_sha256;

/// A key that verifies manifests and signs none.
pub(super) const PREVIOUS_KEY: &str = "the signing key before a rotation";

pub(super) const CHECKSUM: &str = "checksum_mismatch";

const BAD_ENTRY: Expect = Expect::Untouched("manifest_invalid: bad_file_entry");
const BAD_ID: Expect = Expect::Untouched("manifest_invalid: bad_id");
const BAD_SIGNATURE: Expect = Expect::Untouched("manifest_invalid: bad_signature");
const JSON: Expect = Expect::Untouched("manifest_invalid: json");
const MALFORMED: Expect = Expect::Untouched("manifest_invalid: malformed");
const NOT_FOUND: Expect = Expect::Untouched("manifest_invalid: not_found");
const SIZE: Expect = Expect::Untouched("size_mismatch");

#[derive(Clone, Debug)]
pub(super) enum Expect {
    /// The boot fails with a reason that starts with this text, and the store directory stays empty.
    Untouched(&'static str),
    /// The boot fails with this reason after the download has begun, and leaves the marker.
    Unfinished(&'static str),
    /// The node restores the backup with this id.
    Restores(String),
}

enum Content {
    Bytes(Vec<u8>),
    /// A sparse file of 1 GiB.
    Huge,
    Missing,
}

/// The replacement of one object, or of the whole root.
pub(super) struct Case {
    pub(super) name: String,
    pub(super) expect: Expect,
    path: PathBuf,
    content: Content,
}

impl Case {
    /// Moves the genuine object to `aside` and writes the replacement.
    pub(super) fn apply(&self, aside: &Path) -> io::Result<()> {
        fs::rename(&self.path, aside)?;
        match &self.content {
            Content::Bytes(bytes) => fs::write(&self.path, bytes),
            Content::Huge => fs::File::create(&self.path)?.set_len(1 << 30),
            Content::Missing => Ok(()),
        }
    }

    pub(super) fn undo(&self, aside: &Path) -> io::Result<()> {
        // A node that has booted may have purged the directory.
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::rename(aside, &self.path)
    }
}

/// The latest backup, as the node wrote it.
pub(super) struct Genuine {
    /// A path on the restoring host, outside its store directory. Every traversal leads to it.
    pub(super) outside: PathBuf,
    root: PathBuf,
    manifest: Value,
    id: String,
    /// The id of the backup before it.
    older: String,
    /// The positions of the largest table and of `CURRENT` in the list of files.
    table: usize,
    current: usize,
}

impl Genuine {
    pub(super) fn new(
        root: &Path,
        manifest: &[u8],
        older: String,
        outside: PathBuf,
    ) -> Result<Self, CannotInject> {
        let manifest: Value = serde_json::from_slice(manifest).or_cannot("parse the manifest")?;
        let largest = |suffix: &str| {
            let files = manifest["files"].as_array().into_iter().flatten().enumerate();
            let files = files.filter(|(_, file)| text(&file["name"]).ends_with(suffix));
            let found = files.max_by_key(|(_, file)| file["size"].as_u64()).map(|(at, _)| at);
            found.ok_or_else(|| CannotInject(format!("the backup has no {suffix} file")))
        };
        let (table, current) = (largest(".sst")?, largest("CURRENT")?);
        let id = text(&manifest["id"]).to_owned();
        Ok(Self { outside, root: root.to_owned(), manifest, id, older, table, current })
    }

    fn object(&self, name: &str, key: &str, content: Content, expect: Expect) -> Case {
        Case { name: name.to_owned(), expect, path: self.root.join(key), content }
    }

    fn latest(&self, text: &str, expect: Expect) -> Case {
        self.object(&format!("LATEST is {text:?}"), LATEST, Content::Bytes(text.into()), expect)
    }

    fn raw(&self, name: &str, text: &str, expect: Expect) -> Case {
        self.object(name, &manifest_key(&self.id), Content::Bytes(text.into()), expect)
    }

    /// Edits the manifest and keeps its signature.
    fn forged(&self, name: &str, expect: Expect, edit: impl FnOnce(&mut Value)) -> Case {
        let mut manifest = self.manifest.clone();
        edit(&mut manifest);
        self.raw(name, &manifest.to_string(), expect)
    }

    /// Edits the manifest and signs it again, so that only the edit can be the reason for an error.
    fn signed(&self, name: &str, expect: Expect, edit: impl FnOnce(&mut Value)) -> Case {
        self.forged(name, expect, |manifest| {
            edit(manifest);
            sign(manifest, SIGNING_KEY);
        })
    }

    fn member(&self, member: &str, value: Value, expect: Expect) -> Case {
        self.signed(&format!("{member} is {value}"), expect, |manifest| manifest[member] = value)
    }

    fn table_member(&self, member: &str, value: Value, expect: Expect) -> Case {
        let name = format!("a table's {member} is {value}");
        self.signed(&name, expect, |manifest| manifest["files"][self.table][member] = value)
    }

    fn files(&self, name: &str, expect: Expect, edit: impl FnOnce(&mut Vec<Value>)) -> Case {
        self.signed(name, expect, |manifest| {
            if let Some(files) = manifest["files"].as_array_mut() {
                edit(files);
            }
        })
    }
}

pub(super) fn all(genuine: &Genuine) -> impl Iterator<Item = Case> {
    [pointers, documents, signatures, entries].into_iter().flat_map(|cases| cases(genuine))
}

fn pointers(genuine: &Genuine) -> Vec<Case> {
    let Genuine { id, older, root, .. } = genuine;
    let unmounted = Case {
        name: "the backup directory is missing".to_owned(),
        expect: Expect::Untouched("backup_unreachable"),
        path: root.clone(),
        content: Content::Missing,
    };
    vec![
        unmounted,
        genuine.latest("", BAD_ID),
        genuine.latest(&format!("../backup/{id}"), BAD_ID),
        genuine.latest(&id.to_lowercase(), BAD_ID),
        genuine.object("LATEST has 1 GiB", LATEST, Content::Huge, BAD_ID),
        genuine.latest("71H47BDB4P04HMASW9NF6YY000", NOT_FOUND),
        genuine.latest(&format!("{id}\n"), Expect::Restores(id.clone())),
        // A paused node can write an old LATEST late. The record decides.
        genuine.latest(older, Expect::Restores(id.clone())),
    ]
}

fn documents(genuine: &Genuine) -> Vec<Case> {
    let (key, whole) = (manifest_key(&genuine.id), genuine.manifest.to_string());
    let invalid = Expect::Untouched;
    vec![
        genuine.object("no manifest", &key, Content::Missing, NOT_FOUND),
        genuine.object(
            "1 GiB of manifest",
            &key,
            Content::Huge,
            invalid("manifest_invalid: too_large"),
        ),
        genuine.raw("an empty manifest", "", JSON),
        genuine.raw("a truncated manifest", whole.trim_end_matches('}'), JSON),
        genuine.raw("deeply nested arrays", &"[".repeat(100_000), JSON),
        genuine.raw("an array", "[]", invalid("manifest_invalid: not_an_object")),
        genuine.member("version", json!(3), invalid("manifest_invalid: unsupported_version")),
        genuine.member("id", json!(genuine.older), MALFORMED),
        genuine.member("created_at_ms", json!("now"), MALFORMED),
        genuine.member("created_at_ms", json!(1_u64 << 50), Expect::Restores(genuine.id.clone())),
        genuine.member("files", json!({}), MALFORMED),
        genuine.member("store_id", json!("a\nb"), MALFORMED),
        genuine.member("format_version", json!(0), invalid("manifest_invalid: bad_format_version")),
        genuine.member("format_version", json!(1_000), invalid("store_format_newer")),
        genuine.member("next_seq", json!(1_000_000), Expect::Unfinished("checkpoint_incomplete")),
    ]
}

fn signatures(genuine: &Genuine) -> Vec<Case> {
    let restores = || Expect::Restores(genuine.id.clone());
    let members = genuine.manifest.as_object().into_iter().flatten().rev();
    let reversed = Value::Object(members.map(|(name, it)| (name.clone(), it.clone())).collect());
    let respelled = format!("{reversed:#}").replace('/', "\\/");
    // Parsers differ in which of two equal names they keep. The signed list is not the last.
    let shadowed = format!(
        "{},\"files\":[{}]}}",
        reversed.to_string().trim_end_matches('}'),
        genuine.manifest["files"][genuine.current]
    );
    vec![
        genuine.forged("no signature", Expect::Untouched("manifest_invalid: unsigned"), unsign),
        genuine.forged("an unknown key", BAD_SIGNATURE, |it| sign(it, &"x".repeat(32))),
        genuine.forged("an added member", BAD_SIGNATURE, |it| it["extra"] = json!(1)),
        genuine.forged("a changed member", BAD_SIGNATURE, |it| it["next_seq"] = json!(1)),
        genuine.forged("an empty signature", BAD_SIGNATURE, |it| it["signature"] = json!("")),
        genuine.raw("a second list of files", &shadowed, BAD_SIGNATURE),
        genuine.forged("the previous key", restores(), |it| sign(it, PREVIOUS_KEY)),
        genuine.member("extra", json!({"b": 1, "a": 2}), restores()),
        genuine.raw("other order, spacing and escapes", &respelled, restores()),
    ]
}

fn entries(genuine: &Genuine) -> Vec<Case> {
    let files = &genuine.manifest["files"];
    let (table, current) = (&files[genuine.table], &files[genuine.current]);
    let size = table["size"].as_u64().unwrap_or_default();
    let absolute = genuine.outside.display().to_string();
    let names = ["../../escaped", &absolute, "a/1.sst", "a\\1.sst", "1\0.sst", "..", "", MARKER];
    let mut cases =
        Vec::from(names.map(|name| genuine.table_member("name", json!(name), BAD_ENTRY)));
    let missing = Expect::Untouched("download_failed");
    cases.extend([
        genuine.files("CURRENT twice", BAD_ENTRY, |files| files.push(current.clone())),
        genuine.files("a table twice", BAD_ENTRY, |files| files.push(table.clone())),
        genuine.files("no CURRENT", Expect::Untouched("manifest_invalid: no_current"), |files| {
            files.remove(genuine.current);
        }),
        genuine.files("an unlisted table", Expect::Unfinished("checkpoint_incomplete"), |files| {
            files.remove(genuine.table);
        }),
        genuine.table_member("key", json!("backup/../../escaped"), BAD_ENTRY),
        genuine.table_member("key", json!(manifest_key(&genuine.older)), BAD_ENTRY),
        genuine.table_member("kind", json!("other"), BAD_ENTRY),
        genuine.table_member("size", json!(-1), BAD_ENTRY),
        genuine.table_member("size", json!(size - 1), SIZE),
        genuine.table_member("size", json!(size + 1), SIZE),
        genuine.table_member("size", json!(1_u64 << 50), SIZE),
        genuine.table_member("sha256", json!("abc"), BAD_ENTRY),
        genuine.table_member("sha256", current["sha256"].clone(), Expect::Unfinished(CHECKSUM)),
        genuine.object("a missing table", text(&table["key"]), Content::Missing, missing),
    ]);
    cases
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn unsign(manifest: &mut Value) {
    if let Some(members) = manifest.as_object_mut() {
        members.remove("signature");
    }
}

/// Signs the compact JSON of all other members, sorted at every depth.
fn sign(manifest: &mut Value, key: &str) {
    unsign(manifest);
    manifest.sort_all_objects();
    manifest["signature"] = hmac_sha256(key, manifest.to_string().as_bytes()).into();
}
