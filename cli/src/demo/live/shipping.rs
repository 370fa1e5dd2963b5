//! The shipping consumer's handler, which fails while its carrier is down.

use std::panic::Location;

use outbox_consumer::HandlerError;

/// A released binary has no symbols, so each function adds its own frame to an error. The frames
/// travel in the error's text, because an inbox on SQLite stores no trace beside it.
#[track_caller]
fn frame(error: &str, function: &str) -> String {
    format!(
        "{error}\nshipping::{function}\n    at {}",
        Location::caller()
    )
}

pub fn handle(order: u64, carrier_is_down: bool) -> Result<(), HandlerError> {
    let printed = print_label(order, carrier_is_down);
    printed.map_err(|error| HandlerError::permanent(frame(&error, "handle")))
}

fn print_label(order: u64, carrier_is_down: bool) -> Result<(), String> {
    let request = format!("the label of order {order}");
    call_carrier(&request, carrier_is_down).map_err(|error| frame(&error, "print_label"))
}

fn call_carrier(request: &str, is_down: bool) -> Result<(), String> {
    if is_down {
        let error =
            format!("the carrier's API returned HTTP 503 for {request}\n\nStack backtrace:");
        return Err(frame(&error, "call_carrier"));
    }
    Ok(())
}
