//! Transactional outbox and inbox for services.
