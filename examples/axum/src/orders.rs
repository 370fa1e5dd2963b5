//! `POST /orders`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use commitsend::{Message, Outbox};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;

use crate::Tx;

#[derive(Deserialize)]
struct NewOrder {
    customer: String,
    amount_cents: i64,
}

#[derive(Serialize, Deserialize)]
pub struct OrderPlaced {
    pub id: i64,
    pub amount_cents: i64,
}

pub async fn place(tx: &mut Tx, customer: &str, amount_cents: i64) -> sqlx::Result<OrderPlaced> {
    let insert = "insert into orders (customer, amount_cents) values ($1, $2) returning id";
    let insert = sqlx::query_scalar(insert).bind(customer).bind(amount_cents);
    let id = insert.fetch_one(&mut **tx).await?;
    let order = OrderPlaced { id, amount_cents };
    let event = Message::event("orders", "order.placed", &order)?;
    Outbox::default().enqueue(tx, event.key(id)).await?;
    Ok(order)
}

pub fn routes(pool: PgPool) -> Router {
    Router::new()
        .route("/orders", post(create))
        .with_state(pool)
}

async fn create(
    State(pool): State<PgPool>,
    Json(new): Json<NewOrder>,
) -> Result<(StatusCode, Json<OrderPlaced>), StatusCode> {
    if new.customer.is_empty() || new.customer.contains('\0') || new.amount_cents <= 0 {
        return Err(StatusCode::UNPROCESSABLE_ENTITY);
    }
    let mut tx = pool.begin().await.map_err(internal)?;
    let order = place(&mut tx, &new.customer, new.amount_cents)
        .await
        .map_err(internal)?;
    tx.commit().await.map_err(internal)?;
    Ok((StatusCode::CREATED, Json(order)))
}

fn internal(error: sqlx::Error) -> StatusCode {
    tracing::error!(%error, "cannot place the order");
    StatusCode::INTERNAL_SERVER_ERROR
}
