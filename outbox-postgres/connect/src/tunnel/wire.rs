//! Frames the messages of PostgreSQL's startup phase.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Stream;

/// The largest message of the startup phase. A route may contain a bundle of certificates.
const BYTES_MAX: usize = 4 << 20;

/// Reads a message, and returns its type and body.
pub(super) async fn read(stream: &mut impl Stream) -> io::Result<(u8, Vec<u8>)> {
    Ok((stream.read_u8().await?, read_body(stream).await?))
}

/// Reads a message that has no type byte.
pub(super) async fn read_body(stream: &mut impl Stream) -> io::Result<Vec<u8>> {
    let length = (stream.read_u32().await? as usize).checked_sub(4);
    let length = length.filter(|length| *length <= BYTES_MAX);
    let mut body = vec![0; length.ok_or_else(unexpected)?];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

/// Writes a message. `kind` is its type byte, or empty.
pub(super) async fn write(stream: &mut impl Stream, kind: &[u8], body: &[u8]) -> io::Result<()> {
    let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
    let message = [kind, &length.to_be_bytes(), body].concat();
    stream.write_all(&message).await?;
    stream.flush().await
}

pub(super) fn unexpected() -> io::Error {
    io::Error::other("the server's response does not follow the PostgreSQL protocol")
}
