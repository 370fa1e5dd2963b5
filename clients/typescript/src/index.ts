/**
 * The consumer, the inbox and the shared types. `enqueue` is in the module of each database
 * library, such as `commitsend/pg`.
 */
export { type Adapter, adapter } from "./adapter";
export { signalOf } from "./consumer/cancellation";
export { consume, type Consumer } from "./consumer/consume";
export type { Delivery } from "./consumer/delivery";
export { type EventHandler, type Handler, handlers, type Handlers } from "./consumer/handlers";
export type { Health, HealthState } from "./consumer/health";
export { messageId } from "./consumer/identity";
export type { Logger } from "./consumer/log";
export type { Message, TypedMessage } from "./consumer/message";
export type { JsonOptions } from "./consumer/numbers";
export type {
  BatchConsumerOptions,
  ConsumerOptions,
  DeadLetter,
  NonTransactionalBatchOptions,
  NonTransactionalOptions,
} from "./consumer/options";
export type { Source } from "./consumer/source";
export type { StandardSchema, Validator } from "./consumer/validator";
export type {
  Database,
  Isolation,
  SchemaOption,
  Statement,
  TransactionOf,
  TransactionOptions,
} from "./database";
export type { DedupOptions } from "./dedup";
export type { Driver } from "./driver";
export type { Erased, Subjects } from "./erase";
export {
  PermanentError,
  RetryAfterError,
  SetupError,
  UnavailableError,
  UnknownTypeError,
} from "./errors";
export { applyOnce, type InboxEntry } from "./inbox";
export { portableJson } from "./json";
export type { CallOptions, Operations } from "./operations";
export type { MessageOptions, OutgoingMessage } from "./outgoing";
export type { EnqueuedMessage } from "./recorder";
export { mysqlTables } from "./scripts";
export type { TimerOptions } from "./timers";
