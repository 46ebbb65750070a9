//! `ankusa ctl blob put`: uploads a file, streaming it as it is read.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::api::blob::{PutObject, PutObjectQuery};
use bytes::Bytes;
use futures_util::stream;
use reqwest::Body;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::super::call::ApiCall;
use super::super::client::NodeClient;
use super::super::error::CtlError;
use super::super::render::OutputShape;
use super::progress::TransferProgress;
use super::{PutArgs, RESPONSE_TIMEOUT, read_description};

/// The size of each read from the file.
const CHUNK_BYTES: usize = 256 << 10;

type UploadSource = Box<dyn AsyncRead + Unpin + Send>;

pub(super) async fn run(
    client: &NodeClient,
    args: &PutArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let (source, bytes) = open(&args.file).await?;
    let query = PutObjectQuery { object: args.object.query(), if_absent: args.if_absent };
    let mut call = ApiCall::<PutObject>::new().query(&query).timeout(RESPONSE_TIMEOUT);
    if let Some(bytes) = bytes {
        call = call.header("content-length", &bytes.to_string());
    }

    let progress = TransferProgress::of("writing", bytes);
    let response = call.upload(client, request_body(source, bytes, progress.clone())).await;
    progress.done();
    Ok(read_description(response?).await?.print(OutputShape::Facts, json))
}

/// Opens the input and returns it with its size, if known.
async fn open(file: &Path) -> Result<(UploadSource, Option<u64>), CtlError> {
    if file == Path::new("-") {
        let input = io::stdin().as_fd().try_clone_to_owned();
        let input = input.map_err(|error| format!("standard input: {error}"))?;
        return Ok((Box::new(File::from_std(input.into())), None));
    }

    let named = |error: io::Error| format!("{}: {error}", file.display());
    let opened = File::open(file).await.map_err(named)?;
    let metadata = opened.metadata().await.map_err(named)?;
    if metadata.is_dir() {
        return Err(format!("{}: is a directory", file.display()).into());
    }
    // A pipe or a device has no size.
    let bytes = metadata.is_file().then_some(metadata.len());
    Ok((Box::new(opened), bytes))
}

/// Builds the request body. It stops at the declared length, so a file that grows during the upload is sent at its
/// original size.
fn request_body(source: UploadSource, bytes: Option<u64>, progress: TransferProgress) -> Body {
    let left = bytes.unwrap_or(u64::MAX);
    let chunks =
        stream::try_unfold((source.take(left), progress), |(mut source, progress)| async {
            let mut chunk = vec![0; CHUNK_BYTES];
            let read = source.read(&mut chunk).await?;
            chunk.truncate(read);
            progress.add(read);

            if read == 0 || source.limit() == 0 {
                progress.set_label("storing");
            }
            if read == 0 {
                return Ok(None);
            }
            io::Result::Ok(Some((Bytes::from(chunk), (source, progress))))
        });
    Body::wrap_stream(chunks)
}
