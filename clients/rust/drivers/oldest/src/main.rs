//! Enqueues and handles one event.

use commitsend_lite::testing::FakeOutbox;
use commitsend_lite::{blocking, Handlers, Message, OutboxError};

fn main() -> Result<(), OutboxError> {
    let mut fake = FakeOutbox::start();
    let handlers = Handlers::new().on("order.placed", |id: u32, _| async move {
        println!("order {id}");
        Ok(())
    });
    fake.subscribe("orders", handlers);
    let event = Message::event("orders", "order.placed", &42)?;
    blocking::Outbox::default().enqueue(fake.tx(), event)?;
    blocking::wait(fake.drain()).map(drop)
}
