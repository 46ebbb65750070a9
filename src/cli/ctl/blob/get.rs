//! `ankusa ctl blob get`: downloads an object to a file, which appears only when it is complete.
//!
//! An object of up to 8 MiB is read in one request and checked against the store's digest. A larger one is read in ranges,
//! which have no digest. All ranges come from the version that existed at the start.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::api::blob::{GetObject, GetObjectQuery, RANGE_MAX_BYTES, VERSION_HEADER};
use bytes::Bytes;

use super::super::super::http::read_body;
use super::super::super::output::Stdout;
use super::super::call::ApiCall;
use super::super::client::NodeClient;
use super::super::error::{ClientError, CtlError};
use super::super::render::OutputShape;
use super::progress::TransferProgress;
use super::{GetArgs, ObjectArgs, RESPONSE_TIMEOUT, read_description};

pub(super) async fn run(
    client: &NodeClient,
    args: &GetArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let response = args.object.stat().send(client).await?;
    let version = response.headers().get(VERSION_HEADER).and_then(|version| version.to_str().ok());
    let version = version.map(str::to_owned);
    let description = read_description(response).await?;
    let size = description.bytes;

    let mut to = Destination::open(&args.file)?;
    let progress = TransferProgress::of("reading", Some(size));
    let copied = copy(client, &args.object, size, version, &mut to, &progress).await;
    progress.done();
    match copied {
        Ok(()) => to.keep()?,
        Err(why) => {
            to.discard();
            return Err(why);
        }
    }

    // If the object goes to standard output, nothing else may be printed there.
    Ok(if to.is_stdout() { ExitCode::SUCCESS } else { description.print(OutputShape::Facts, json) })
}

async fn copy(
    client: &NodeClient,
    object: &ObjectArgs,
    size: u64,
    version: Option<String>,
    to: &mut Destination,
    progress: &TransferProgress,
) -> Result<(), CtlError> {
    let mut query =
        GetObjectQuery { object: object.query(), offset: None, length: None, version: None };
    if size <= RANGE_MAX_BYTES {
        let whole = read(client, &query).await?;
        progress.add(whole.len());
        return to.write(&whole);
    }

    query.version = version;
    let mut offset = 0;
    while offset < size {
        let length = RANGE_MAX_BYTES.min(size - offset);
        query.offset = Some(offset);
        query.length = Some(length);
        let range = read(client, &query).await?;
        if u64::try_from(range.len()) != Ok(length) {
            return Err("the object was replaced while it was being read".into());
        }

        progress.add(range.len());
        to.write(&range)?;
        offset += length;
    }
    Ok(())
}

async fn read(client: &NodeClient, query: &GetObjectQuery) -> Result<Bytes, ClientError> {
    let call = ApiCall::<GetObject>::new().query(query).timeout(RESPONSE_TIMEOUT);
    let (_, bytes) = read_body(call.send(client).await?).await?;
    Ok(bytes)
}

/// The destination of a download.
enum Destination {
    Stdout(Stdout),
    /// Written as `<path>.part` and renamed when complete.
    File {
        file: File,
        part: PathBuf,
        path: PathBuf,
    },
}

impl Destination {
    fn open(path: &Path) -> Result<Self, CtlError> {
        if path == Path::new("-") {
            return Ok(Self::Stdout(Stdout::new()));
        }
        let mut part = OsString::from(path);
        part.push(".part");
        let part = PathBuf::from(part);
        let file = File::create(&part).map_err(|error| format!("{}: {error}", part.display()))?;
        Ok(Self::File { file, part, path: path.to_owned() })
    }

    const fn is_stdout(&self) -> bool {
        matches!(self, Self::Stdout(_))
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), CtlError> {
        let written = match self {
            Self::Stdout(out) => out.write_all(bytes),
            Self::File { file, .. } => file.write_all(bytes),
        };
        Ok(written.map_err(|error| self.named(&error))?)
    }

    fn keep(&mut self) -> Result<(), CtlError> {
        let kept = match self {
            Self::Stdout(out) => out.flush(),
            Self::File { file, part, path } => {
                file.sync_all().and_then(|()| fs::rename(part, path))
            }
        };
        Ok(kept.map_err(|error| self.named(&error))?)
    }

    fn discard(&self) {
        if let Self::File { part, .. } = self {
            // If the removal fails, the `.part` suffix still marks the file as incomplete.
            let _ = fs::remove_file(part);
        }
    }

    fn named(&self, error: &io::Error) -> String {
        match self {
            Self::Stdout(_) => format!("standard output: {error}"),
            Self::File { path, .. } => format!("{}: {error}", path.display()),
        }
    }
}
