//! Counters of a relay, as Prometheus would read them.

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::ANSWERS_WITHIN;

/// A counter that resets when its relay restarts, summed across the restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    past: u64,
    last: u64,
}

impl Tally {
    /// Records the relay's current value.
    pub fn see(&mut self, now: u64) {
        if now < self.last {
            self.past += self.last;
        }
        self.last = now;
    }

    /// The sum.
    pub fn sum(self) -> u64 {
        self.past + self.last
    }
}

/// The sum of the counter `name` over its labels; 0 when there is none of this name.
///
/// # Errors
/// The relay does not respond.
pub async fn counter(port: u16, name: &str) -> Result<u64> {
    let page = timeout(ANSWERS_WITHIN, request(port, "GET /metrics")).await;
    let page = page.with_context(|| format!("no answer within {ANSWERS_WITHIN:?}"))??;
    Ok(sum(&page, name))
}

/// Sends a request without a body, such as `GET /metrics`, and returns the whole response.
pub async fn request(port: u16, target: &str) -> Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let request = format!("{target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

fn sum(page: &str, name: &str) -> u64 {
    let values = page.lines().filter_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let (found, _) = series.split_once('{').unwrap_or((series, ""));
        (found == name).then(|| value.parse::<f64>().ok())?
    });
    values.sum::<f64>() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relay_that_starts_again_counts_from_0_and_the_tally_goes_on() {
        let mut tally = Tally::default();
        for now in [2, 5, 1, 1, 0, 3] {
            tally.see(now);
        }
        assert_eq!(tally.sum(), 5 + 1 + 3);
    }

    #[test]
    fn a_counter_is_the_sum_over_its_labels() {
        let page = "# TYPE sent counter\nsent{destination=\"a b\"} 3\nsent{destination=\"b\"} 4\n\
                    sent_total 9\nidle 1";
        assert_eq!(sum(page, "sent"), 7);
        assert_eq!(sum(page, "idle"), 1);
        assert_eq!(sum(page, "none"), 0);
    }
}
