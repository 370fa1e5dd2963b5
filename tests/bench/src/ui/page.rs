//! `outbox ui` as a process, and the requests that its page makes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use reqwest::Url;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::rig::{Rig, outbox};

/// What the overview requests, and how often (`operations/dashboard/web/views/overview.js`).
const OVERVIEW: [&str; 6] = [
    "overview",
    "history",
    "failures",
    "handler-failures",
    "doctor",
    "jobs",
];
const REFRESH: Duration = Duration::from_secs(2);

/// A running dashboard. It is killed when this is dropped.
pub struct Ui {
    url: Url,
    client: reqwest::Client,
    _process: Child,
}

impl Ui {
    pub async fn start(rig: &Rig) -> Result<Self> {
        outbox_relay::ensure_crypto_provider();
        let mut process = Command::new(outbox()?)
            .args([
                "ui",
                "--json",
                "--listen",
                "127.0.0.1:0",
                "--store",
                &rig.url,
            ])
            .current_dir(rig.dir.path())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = BufReader::new(process.stdout.take().context("no stdout")?).lines();
        let line = lines.next_line().await?.context("`outbox ui` has exited")?;
        let started: Value = serde_json::from_str(&line)?;
        Ok(Self {
            url: started["url"].as_str().context("no URL")?.parse()?,
            client: reqwest::Client::builder().no_proxy().build()?,
            _process: process,
        })
    }

    pub async fn get(&self, path: &str) -> Result<Bytes> {
        let response = self.client.get(self.url.join(path)?).send().await?;
        let (status, body) = (response.status(), response.bytes().await?);
        ensure!(status.is_success(), "{path}: {status}: {body:?}");
        Ok(body)
    }

    pub async fn json(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_slice(
            &self.get(&format!("api/v1/{path}")).await?,
        )?)
    }

    /// Makes the overview's requests once, and returns the bytes of their responses.
    pub async fn open_overview(&self) -> Result<usize> {
        let mut bytes = 0;
        for path in OVERVIEW {
            bytes += self.get(&format!("api/v1/{path}")).await?.len();
        }
        Ok(bytes)
    }

    /// Repeats them as an open page does, until one fails.
    pub async fn watch_overview(&self) -> Result<Infallible> {
        loop {
            self.open_overview().await?;
            tokio::time::sleep(REFRESH).await;
        }
    }

    /// Returns the bytes of the page, of all files that it refers to and of the overview's data:
    /// as a browser receives them, and without compression.
    pub async fn first_load(&self) -> Result<(usize, usize)> {
        let data = self.open_overview().await?;
        let (mut compressed, mut plain) = (data, data);
        let (mut seen, mut left) = (BTreeSet::new(), vec![self.url.clone()]);
        while let Some(url) = left.pop() {
            if !seen.insert(url.clone()) {
                continue;
            }
            let body = self.get(url.as_str()).await?;
            let request = self
                .client
                .get(url.clone())
                .header("accept-encoding", "gzip");
            compressed += request.send().await?.bytes().await?.len();
            plain += body.len();
            for quoted in std::str::from_utf8(&body)?.split('"') {
                let is_path = ["assets/", "./", "../"]
                    .iter()
                    .any(|p| quoted.starts_with(p));
                if is_path && [".js", ".css", ".svg"].iter().any(|e| quoted.ends_with(e)) {
                    // Only imports are relative to their file.
                    let base = if quoted.starts_with('.') {
                        &url
                    } else {
                        &self.url
                    };
                    left.push(base.join(quoted)?);
                }
            }
        }
        Ok((compressed, plain))
    }
}
