import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { it } from "node:test";
import { messageId, PermanentError } from "commitsend";
import { open } from "../dist/consumer/envelope.js";
import { amqpId, referenceOf } from "../dist/consumer/identity.js";
import { unpackEnvelope } from "../dist/consumer/stored.js";
import { parseBrokerUrl } from "../dist/consumer/url.js";

const require = createRequire(import.meta.url);
const ID = "0190a5f2-7c3e-7abc-8def-0123456789ab";
const NIL = "00000000-0000-0000-0000-000000000000";
const STRUCTURED = "application/cloudevents+json";

it("ESM and CommonJS share one copy, which loads no driver or broker client", () => {
  assert.equal(require("commitsend").PermanentError, PermanentError);
  for (const name of [
    "pg",
    "mysql2",
    "prisma",
    "knex",
    "kysely",
    "postgres",
    "sequelize",
    "typeorm",
  ])
    assert.ok(require(`commitsend/${name}`).enqueue);
  assert.ok(require("commitsend/kafka").kafka("inbox:", { topics: [] }));
  assert.ok(require("commitsend/rabbitmq").rabbitmq("inbox:billing"));
  const loaded = Object.keys(require.cache).filter((path) => path.includes("node_modules"));
  assert.deepEqual(
    loaded.filter((path) => !path.includes("@opentelemetry")),
    [],
  );
});

it("the manifest at the repository's root describes the same package", () => {
  const shared = (manifest) => {
    const own = ["//", "type", "scripts", "devDependencies", "prettier"];
    const entries = Object.entries(manifest).filter(([name]) => !own.includes(name));
    return JSON.stringify(entries).replaceAll("clients/typescript/", "");
  };
  const [root, here] = [require("../../../package.json"), require("../package.json")];
  assert.equal(shared(root), shared(here));
  for (const [name, version] of Object.entries(root.devDependencies)) {
    assert.equal(version, here.devDependencies[name]);
  }
});

// npm resolves the peers of an optional peer that is not installed, and fails on a conflict.
// It ignores a library that only peerDependenciesMeta names, which pnpm and Yarn still link.
it("no peer dependency constrains an application's unrelated libraries", () => {
  const { packages } = require("../package-lock.json");
  const indirect = Object.keys(require("../package.json").peerDependencies).flatMap((name) =>
    Object.keys(packages[`node_modules/${name}`].peerDependencies ?? {}),
  );
  assert.deepEqual(indirect.sort(), ["@types/node", "pg-native", "pg-query-stream"]);
});

it("messageId finds the ID in the headers of each transport", () => {
  assert.equal(messageId({ ce_id: [Buffer.from("x"), Buffer.from(ID)] }), ID);
  assert.equal(messageId({ "cloudEvents:id": ID.toUpperCase() }), ID);
  assert.equal(messageId({ "ce-id": ID }), ID);
  assert.equal(messageId({ id: ID }, { idHeader: "id" }), ID);
  assert.equal(messageId({ id: ID, ce_id: "42" }), undefined);
  assert.equal(messageId({ ce_id: NIL }), undefined);
  assert.equal(messageId(undefined), undefined);
});

it("a RabbitMQ message_id becomes the UUIDv5 of the queue and the ID", () => {
  assert.equal(amqpId("orders", ID), ID);
  assert.equal(amqpId("orders", "order-7"), "ce2f02e9-8e7b-54a0-8b89-5e45bf9ae8a5");
  for (const none of [undefined, "", NIL, Buffer.from([255]).toString()]) {
    assert.notEqual(amqpId("orders", none), amqpId("orders", none));
  }
});

it("references match the shared vectors", () => {
  for (const vector of require("../../conformance/vectors/references.json")) {
    const key = vector.key_base64 === null ? null : Buffer.from(vector.key_base64, "base64");
    const payload = Buffer.from(vector.payload_base64, "base64");
    const reference = referenceOf(vector.consumer, { ...vector, key, payload });
    assert.equal(reference, vector.reference, vector.name);
  }
});

it("a stored envelope keeps repeated raw headers, whatever their names", () => {
  const names = ["a", "__proto__", "constructor"];
  const raw = [null, "YQ=="].flatMap((value) => names.map((name) => [name, value]));
  const json = JSON.stringify({ topic: "t", time: "", headers: {}, raw_headers: raw });
  assert.deepEqual(
    Object.entries(unpackEnvelope(Buffer.from(json)).rawHeaders),
    names.map((name) => [name, [null, Buffer.from("a")]]),
  );
});

it("an ID header comes before a structured event's ID, unless it is nil or empty", () => {
  const own = "1".repeat(8) + ID.slice(8);
  const idOf = (header) =>
    open([["ce_id", header]], STRUCTURED, Buffer.from(`{"id":"${ID}"}`), "ce_").id;
  assert.deepEqual([own, NIL, ""].map(idOf), [own, ID, ID]);
});

it("a structured event keeps the exact bytes of its data", () => {
  const data = String.raw`{"price": 10000000000000000000000.10, "a": ["}\",:\\"]}`;
  const json = `{"id":"${ID}", "data": ${data} ,"subject":"s","datacontenttype":"a/b"}`;
  const { id, payload, contentType, headers } = open([], STRUCTURED, Buffer.from(json), "ce_");
  assert.deepEqual(
    [id, `${payload}`, contentType, headers],
    [ID, data, "a/b", { ce_subject: "s" }],
  );
  const binary = open([], STRUCTURED, Buffer.from('{"data_base64":"AP8="}'), "ce_");
  assert.deepEqual([...binary.payload], [0, 255]);
});

it("a structured event holds the largest payload", () => {
  const data = Buffer.alloc(16 << 20, 255);
  const event = Buffer.from(`{"data_base64":"${data.toString("base64")}"}`);
  assert.ok(open([], STRUCTURED, event, "ce_").payload.equals(data));
});

it("an unreadable structured event stays the payload", () => {
  for (const text of ["", "[]", '{"a":"', '{"data_base64":"*"}']) {
    assert.equal(open([], STRUCTURED, Buffer.from(text), "ce_").payload.toString(), text);
  }
});

it("broker URLs may have several hosts, and errors hide the password", () => {
  const url = parseBrokerUrl("amqps://us%40er:p:w@localhost:1,[::1]/%2Fv?queue=a+b", "amqp");
  assert.deepEqual(url.hosts, [
    { host: "localhost", port: 1 },
    { host: "::1", port: undefined },
  ]);
  assert.deepEqual(url.credentials, { username: "us@er", password: "p:w" });
  assert.deepEqual([url.path, url.options.get("queue"), url.tls], ["/v", "a+b", {}]);
  for (const bad of [undefined, "amqp://u:secret@localhost", "kafka://u:secret%@localhost"]) {
    const hidesPassword = ({ message }) => /invalid/.test(message) && !message.includes("secret");
    assert.throws(() => parseBrokerUrl(bad, "kafka"), hidesPassword);
  }
});
