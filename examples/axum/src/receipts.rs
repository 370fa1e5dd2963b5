//! Calls an API at least once for each order, and holds no connection meanwhile.

use commitsend::{HandlerError, Handlers, Uuid, WithoutTransaction, record_id};

use crate::Tx;
use crate::orders::OrderPlaced;

#[derive(Clone)]
struct Receipts {
    client: reqwest::Client,
    url: Option<String>,
}

impl Receipts {
    async fn send(self, order: OrderPlaced, key: Uuid) -> Result<(), HandlerError> {
        let Some(url) = self.url else {
            tracing::info!(order.id, "receipt");
            return Ok(());
        };
        let request = self.client.post(url).json(&order);
        let request = request.header("Idempotency-Key", key.to_string());
        // An outage uses no attempt.
        let response = request.send().await.map_err(HandlerError::outage)?;
        response.error_for_status()?;
        Ok(())
    }
}

pub fn handlers(url: Option<String>) -> Handlers<WithoutTransaction<Tx>> {
    let client = reqwest::Client::new();
    let receipts = Receipts { client, url };
    Handlers::new().on_with_record("order.placed", move |order, record, _delivery| {
        receipts.clone().send(order, record_id(&record))
    })
}
