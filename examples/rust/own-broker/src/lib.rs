//! A broker of one's own. It appends each message to a file, as its id and its payload.

use std::io::ErrorKind;

use commitsend::relay::{DateTime, SendError, Sink, Utc};
use commitsend::{Record, Uuid, record_id};
use tokio::{fs::OpenOptions, io::AsyncWriteExt};

/// The path of the file.
pub struct FileSink(pub String);

impl Sink for FileSink {
    async fn send(&self, record: &Record) -> Result<(), SendError> {
        let payload = std::str::from_utf8(&record.payload).map_err(SendError::permanent)?;
        if payload.contains('\n') {
            return Err(SendError::permanent("the payload has a line break"));
        }
        let line = format!("{} {payload}\n", record_id(record));
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).open(&self.0).await;
        let mut file = file.map_err(SendError::outage)?;
        file.write_all(line.as_bytes()).await?; // Any other error is retried with backoff.
        file.flush().await?;
        Ok(file.sync_data().await?) // `Ok` means that the message is durable.
    }

    async fn stored_ids(&self, _since: DateTime<Utc>) -> Result<Option<Vec<Uuid>>, SendError> {
        let lines = match tokio::fs::read_to_string(&self.0).await {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            read => read?,
        };
        let ids = lines
            .lines()
            .filter_map(|line| line.get(..36)?.parse().ok());
        Ok(Some(ids.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sink_keeps_its_promises() -> Result<(), Box<dyn std::error::Error>> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("archive").display().to_string();
        let stored = async || {
            let lines = std::fs::read_to_string(&path).unwrap();
            Vec::from_iter(lines.lines().map(|line| line[..36].parse().unwrap()))
        };
        Ok(commitsend::testing::check_sink(FileSink(path.clone()), stored).await?)
    }
}
