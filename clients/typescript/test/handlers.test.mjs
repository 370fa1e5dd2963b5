import assert from "node:assert/strict";
import { it } from "node:test";
import { handlers, PermanentError } from "commitsend";
import * as v from "valibot";
import { decode } from "../dist/consumer/kafka-record.js";
import { forAttempt } from "../dist/consumer/message.js";
import { packEnvelope, unpackEnvelope } from "../dist/consumer/stored.js";
import { message } from "./source.mjs";

const event = (type, json, more) =>
  forAttempt(message({ headers: { ce_type: type }, payload: Buffer.from(json), ...more }), 1);
const permanent = (pattern) => (error) =>
  error instanceof PermanentError && pattern.test(error.message);

async function valueOf(validator, json, more) {
  let seen;
  await handlers().on("a", validator, (value) => (seen = value))(event("a", json, more));
  return seen;
}

it("calls the entry of the type, or else of the topic", async () => {
  const calls = [];
  const table = handlers()
    .on("a", (value, tx, { type }) => calls.push([value, tx, type]))
    .on("t", (value, tx, { type }) => calls.push([value, tx, type]))
    .ignore("b", "c");
  for (const each of [event("a", "1"), event("", "2"), event("c", "no JSON")]) {
    await table(each, "tx");
  }
  const unknown = /^no handler for event type "d". Hint: add a handler, or ignore the type$/;
  await assert.rejects(table(event("d", "3")), permanent(unknown));
  await table.otherwise(({ type }, tx) => calls.push([tx, type]))(event("d", "no JSON"), "tx");
  assert.deepEqual(calls, [
    [1, "tx", "a"],
    [2, "tx", "t"],
    ["tx", "d"],
  ]);
});

it("rejects a mistake when it is registered", () => {
  const nothing = () => {};
  assert.throws(() => handlers().on("a", nothing).ignore("a"), /"a" is registered twice/);
  assert.throws(() => handlers().otherwise(nothing).otherwise(nothing), /registered twice/);
  assert.throws(() => handlers().on("", nothing), /type is empty/);
  assert.throws(() => handlers().on("a"), /handler must be a function/);
  assert.throws(() => handlers().on("a", {}, nothing), /or a Standard Schema/);
});

it("a Standard Schema converts fields, drops unknown ones, and names invalid ones", async () => {
  const date = v.pipe(
    v.string(),
    v.transform((text) => new Date(text)),
  );
  const schema = v.object({ at: date, lines: v.array(v.object({ n: v.number() })) });
  const order = { at: new Date(1), lines: [{ n: 1 }] };
  assert.deepEqual(await valueOf(schema, JSON.stringify({ ...order, added: 1 })), order);
  const invalid = /^the payload of event type "a" is not a valid value: at: .*; lines.0.n: /;
  await assert.rejects(valueOf(schema, '{"lines":[{"n":"1"}]}'), permanent(invalid));
});

it("a function may convert, guard or assert", async () => {
  assert.equal(await valueOf(async (text) => BigInt(text), '"7"'), 7n);
  assert.equal(await valueOf(Number.isInteger, "7"), 7);
  assert.equal(await valueOf(assert.ok, "7"), 7);
  assert.equal(await valueOf((value) => value, "false"), false);
  await assert.rejects(valueOf(Number.isInteger, "0.5"), permanent(/returned false/));
  await assert.rejects(valueOf(BigInt, '"x"'), permanent(/Cannot convert x/));
});

it("only an unreadable payload is permanent, and not the handler's error", async () => {
  const failure = new Error("try again");
  const table = handlers().on("a", () => Promise.reject(failure));
  await assert.rejects(table(event("a", "{")), permanent(/not a valid value: .*JSON/));
  await assert.rejects(table(event("a", "", { tombstone: true })), permanent(/tombstone/));
  await assert.rejects(table(event("a", "1")), (error) => error === failure);
});

it("the type survives a renamed Kafka topic and a deferral", () => {
  const attributes = { type: "orders", topic: "orders" };
  const binary = { headers: { ce_type: "orders", ce_topic: "orders" }, value: Buffer.from("1") };
  const structured = {
    headers: { "content-type": "application/cloudevents+json" },
    value: Buffer.from(JSON.stringify({ ...attributes, data: 1 })),
  };
  for (const record of [binary, structured]) {
    for (const [topic, headers] of [
      ["orders", {}],
      ["eu.orders", { ce_type: "orders" }],
    ]) {
      const { message } = decode({ topic, partition: 0 }, { ...record, key: null, offset: "0" });
      const deferred = { ...message, ...unpackEnvelope(packEnvelope(message)) };
      assert.deepEqual([forAttempt(deferred, 2).type, message.headers], ["orders", headers]);
    }
  }
});
