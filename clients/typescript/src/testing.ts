/** Helpers for an application's tests. They need no relay and no broker, and never sleep. */
export { FakeOutbox, type FakeOptions } from "./testing/fake-outbox";
export { runHandler, type RunOptions } from "./testing/message";
export type { DrainOptions, InProcessOutbox } from "./testing/outbox";
export { reset, TestOutbox } from "./testing/test-outbox";
