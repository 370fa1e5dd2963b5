//! The temporary queue that receives the test message of `outbox init`.

use lapin::options::QueueDeclareOptions;
use lapin::protocol::constants::REPLY_SUCCESS;
use lapin::tcp::RustlsConnector;
use lapin::types::{AMQPValue, FieldTable};

use crate::connect::connect;
use crate::options::Options;

/// The server deletes the queue after an hour without consumers.
const EXPIRES_MILLIS: i32 = 3_600_000;

/// Declares the queue of `topic`. Returns `None` if the user's own bindings or queues route it.
pub(crate) async fn create(
    options: &Options,
    tls: Option<&RustlsConnector>,
    topic: &str,
) -> Result<Option<String>, String> {
    let name = options.routing_key.name_of(topic);
    let has_own_queue = options.routing_key.topic_of(&name) == Some(topic);
    if !has_own_queue || !options.exchange.name_of(topic).is_empty() {
        return Ok(None);
    }
    let connection = connect(options, tls).await?;
    let declared = async {
        let durable = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        let mut arguments = FieldTable::default();
        arguments.insert("x-expires".into(), AMQPValue::LongInt(EXPIRES_MILLIS));
        let channel = connection.create_channel().await?;
        let queue = channel.queue_declare(name.as_str().into(), durable, arguments);
        queue.await?;
        connection.close(REPLY_SUCCESS, "OK".into()).await
    };
    match declared.await {
        Ok(()) => Ok(Some(format!(
            "RabbitMQ queue {name:?}, which expires after an hour"
        ))),
        Err(error) => Err(format!("RabbitMQ queue {name:?}: {error}")),
    }
}
