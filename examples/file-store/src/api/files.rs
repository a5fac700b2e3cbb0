//! Files are added, removed and listed.
use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::{
        Path, Query, State,
        rejection::{PathRejection, QueryRejection},
    },
    http::{HeaderMap, StatusCode, header::CONTENT_LENGTH},
    response::{IntoResponse, Response},
};
use convoke::{Executed, http::ProblemDetails};
use futures_util::StreamExt;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Api,
    download::maybe_old,
    kept_headers::KeptHeaders,
    problem::{not_now, of_catalog, of_cluster, of_transfer, refused},
};
use crate::{
    catalog::{FileRecord, ListedFile},
    storage::{BlobSummary, on_disk},
    transfers::TransferError,
    uploads::{Upload, UploadRefused},
};

/// The longest id.
const ID_BYTES_MAX: usize = 1024;
/// Files on one page unless the request says otherwise.
const PAGE_FILES: usize = 100;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UploadOptions {
    /// The file's id. Without one it gets a random one.
    key: Option<String>,
    /// How long it stays, in milliseconds.
    ttl: Option<u64>,
}

pub(super) async fn upload(
    State(api): State<Api>,
    options: Result<Query<UploadOptions>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<String, ProblemDetails> {
    let Query(UploadOptions { key, ttl }) = options.map_err(|rejection| {
        let text = format!("{}: use `key` for the ID and `ttl` in milliseconds", rejection.body_text());
        refused(StatusCode::BAD_REQUEST, text)
    })?;
    if ttl == Some(0) {
        return Err(refused(StatusCode::BAD_REQUEST, "`ttl` is 0: omit it to keep the file forever"));
    }
    let id = key.map_or_else(|| Ok(Uuid::now_v7().to_string()), checked)?;
    let kept = KeptHeaders::of(&headers)?;
    let upload = api.0.uploads.begin().map_err(|refusal| match refusal {
        UploadRefused::NotLeader => not_now("the leader changed"),
        UploadRefused::TooMany => not_now("too many files are being uploaded"),
    })?;
    let size = headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    let content = written(&api, &upload, size, body).await?;
    // Runs on when the client hangs up: the file is added, or its bytes are removed again.
    let ended = tokio::spawn(finish(api, upload, id, content, kept, ttl.map(Duration::from_millis)));
    ended.await.map_err(|_| not_now("this node is stopping").executed(Executed::Unknown))?
}

/// Writes a body to the disk.
async fn written(
    api: &Api,
    upload: &Upload,
    size: Option<u64>,
    body: Body,
) -> Result<BlobSummary, ProblemDetails> {
    let full = |error: std::io::Error| of_transfer(&TransferError::from(error));
    let (storage, blob) = (api.0.storage.clone(), upload.blob());
    let mut blob = on_disk(move || storage.create(blob, size)).await.map_err(full)?;
    let mut pieces = body.into_data_stream();
    while let Some(piece) = pieces.next().await {
        // The server replaces this answer when it cut the body itself, and says why.
        let piece = piece.map_err(|_| refused(StatusCode::BAD_REQUEST, "the request body ended early"))?;
        blob = on_disk(move || blob.write(&piece).map(|()| blob)).await.map_err(full)?;
    }
    on_disk(move || blob.keep()).await.map_err(full)
}

/// Makes a file of what is on the disk, once a majority has it.
async fn finish(
    api: Api,
    upload: Upload,
    id: String,
    content: BlobSummary,
    kept: KeptHeaders,
    ttl: Option<Duration>,
) -> Result<String, ProblemDetails> {
    let record = FileRecord {
        blob: upload.blob(),
        size: content.size,
        sha256: content.sha256,
        chunks_root: content.hashes.root(),
        content_type: kept.content_type,
        content_disposition: kept.content_disposition,
    };
    api.0.transfers.replicate(&record).await.map_err(|error| match error {
        TransferError::Nowhere => not_now("failed to store the file on a majority of the nodes"),
        other => of_transfer(&other),
    })?;
    upload.finish(&id, &record, ttl).await.map_err(|error| of_cluster(&error))?;
    Ok(id)
}

pub(super) async fn remove(
    State(api): State<Api>,
    id: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, ProblemDetails> {
    let was_there = api.0.catalog.delete(&in_path(id)?).await.map_err(|error| of_cluster(&error))?;
    if was_there { Ok(StatusCode::NO_CONTENT) } else { Err(no_such_file()) }
}

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ListOptions {
    after: String,
    limit: usize,
}

impl Default for ListOptions {
    fn default() -> Self {
        Self { after: String::new(), limit: PAGE_FILES }
    }
}

#[derive(Debug, Serialize)]
struct FileList {
    files: Vec<FileEntry>,
    next: Option<String>,
}

#[derive(Debug, Serialize)]
struct FileEntry {
    id: String,
    size: u64,
    sha256: String,
    content_type: String,
    /// When it goes, by this node's clock, to the second.
    expires: Option<Timestamp>,
}

pub(super) async fn list(
    State(api): State<Api>,
    options: Result<Query<ListOptions>, QueryRejection>,
) -> Result<Response, ProblemDetails> {
    let Query(ListOptions { after, limit }) =
        options.map_err(|rejection| refused(StatusCode::BAD_REQUEST, rejection.body_text()))?;
    let is_fresh = api.0.catalog.catch_up().await.is_ok();
    let (files, next) = api.0.catalog.page(&after, limit).await.map_err(|error| of_catalog(&error))?;
    let list = FileList { files: files.into_iter().map(FileEntry::from).collect(), next };
    Ok((maybe_old(is_fresh), Json(list)).into_response())
}

impl From<ListedFile> for FileEntry {
    fn from(ListedFile { id, record, remaining }: ListedFile) -> Self {
        let expires = remaining.and_then(|remaining| {
            let at = Timestamp::now().checked_add(remaining).ok()?;
            Timestamp::from_second(at.as_second()).ok()
        });
        let FileRecord { size, sha256, content_type, .. } = record;
        Self { id, size, sha256: sha256.to_string(), content_type, expires }
    }
}

/// Refuses an id that no URL could name, or that could not stand alone in a line.
fn checked(id: String) -> Result<String, ProblemDetails> {
    let problem = match &*id {
        "" => "it is empty; omit it to get a random ID".to_owned(),
        _ if id.len() > ID_BYTES_MAX => format!("it has more than {ID_BYTES_MAX} bytes"),
        _ if id.chars().any(char::is_control) => "it has control characters".to_owned(),
        _ if id.split('/').any(|part| ["", ".", ".."].contains(&part)) => {
            "it has an empty segment, `.` or `..`, which clients remove from URLs".to_owned()
        }
        _ => return Ok(id),
    };
    Err(refused(StatusCode::BAD_REQUEST, format!("`key` is not a valid ID: {problem}")))
}

pub(super) fn in_path(id: Result<Path<String>, PathRejection>) -> Result<String, ProblemDetails> {
    id.map(|Path(id)| id).map_err(|rejection| refused(StatusCode::BAD_REQUEST, rejection.body_text()))
}

pub(super) fn no_such_file() -> ProblemDetails {
    refused(StatusCode::NOT_FOUND, "there is no such file")
}
