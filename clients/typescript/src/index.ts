/**
 * The consumer, the inbox and the shared types. `enqueue` is in the module of each database
 * library: `commitsend/pg`, `commitsend/mysql2`, `commitsend/prisma`, `commitsend/knex` and
 * `commitsend/drizzle`.
 */
export { consume } from "./consumer/consume";
export { messageId } from "./consumer/identity";
export type { Message } from "./consumer/message";
export type { ConsumerOptions, Logger } from "./consumer/options";
export type { Source } from "./consumer/source";
export type { Database, SchemaOption, Statement } from "./database";
export { PermanentError, SetupError } from "./errors";
export { applyOnce, type InboxEntry } from "./inbox";
export type { CallOptions, Operations } from "./operations";
export type { MessageOptions, OutgoingMessage } from "./outgoing";
export type { EnqueuedMessage } from "./testing";
