/** Reads messages and timers, so that a test can assert what the code under test has stored. */
import { checkText } from "./checks";
import { call, type Identifier, plain, type Query, scalar, sql, type Statement } from "./database";
import { withType } from "./event-type";
import { uuidText } from "./mysql";

/** Where the message table is: in a PostgreSQL schema, or in the connection's MySQL database. */
export type Table = Identifier | "mysql";

export interface EnqueuedMessage {
  readonly id: string;
  readonly topic: string;
  /** The event's type: the header `ce_type`, or else the topic. It is not enumerable. */
  readonly type: string;
  /** The stored key. A binary key is in base64. */
  readonly key: string | null;
  readonly payload: Buffer;
  readonly contentType: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly deliverAfter: Date | null;
  readonly expiresAt: Date | null;
  /** Parses the payload as JSON. */
  json(): unknown;
}

/** A row of the message table. `createdAt` is in milliseconds. */
export interface StoredMessage {
  readonly seq: bigint;
  readonly createdAt: number;
  readonly message: EnqueuedMessage;
}

interface Row {
  position: string;
  created: string;
  id: string;
  topic: string;
  key: string | null;
  payload: string;
  type: string;
  headers: string;
  after: string | null;
  expires: string | null;
}

const ROLE = "outbox_reader";

export async function lastSeq(query: Query, schema: Table): Promise<bigint> {
  const statement =
    schema === "mysql"
      ? plain("select concat(coalesce(max(n), 0)) as value from outbox_message")
      : sql`select coalesce(max(seq), 0)::text as value from ${schema}.message`;
  return BigInt(await scalar(query, statement, ROLE));
}

export async function storedAfter(
  query: Query,
  schema: Table,
  seq: bigint,
): Promise<StoredMessage[]> {
  const rows =
    schema === "mysql"
      ? await mysqlRows(query, ["outbox_message where n > ", " order by n"], String(seq))
      : await rowsFrom(
          query,
          sql`${schema}.message where seq > ${String(seq)}::bigint order by seq`,
        );
  return rows.map((row) => ({
    seq: BigInt(row.position),
    createdAt: Date.parse(row.created),
    message: toMessage(row),
  }));
}

export async function timerNamed(
  query: Query,
  schema: Table,
  name: string,
): Promise<EnqueuedMessage | undefined> {
  const hex = Buffer.from(checkText("name", name)).toString("hex");
  const start = `(select t.*, 0 as n, since as created_at, fire_at as deliver_after,
                         null as expires_at from outbox_timer t`;
  const rows =
    schema === "mysql"
      ? await mysqlRows(query, [`${start} where name = unhex(`, ")) timer"], hex)
      : await rowsFrom(
          query,
          sql`(select *, 0 as seq, since as created_at, fire_at as deliver_after,
                      null::timestamptz as expires_at
               from ${schema}.timer where name = ${name}) timer`,
        );
  return rows.map(toMessage)[0];
}

function toMessage(row: Row): EnqueuedMessage {
  const payload = Buffer.from(row.payload, "base64");
  return withType({
    id: row.id,
    topic: row.topic,
    key: row.key,
    payload,
    contentType: row.type,
    headers: JSON.parse(row.headers) as Record<string, string>,
    deliverAfter: row.after === null ? null : new Date(row.after),
    expiresAt: row.expires === null ? null : new Date(row.expires),
    json: (): unknown => JSON.parse(payload.toString()),
  });
}

function rowsFrom(query: Query, { strings: [first, ...rest], values }: Statement): Promise<Row[]> {
  const select = `
    select id::text, topic, key, encode(payload, 'base64') as payload,
           seq::text as position, to_json(created_at) #>> '{}' as created,
           coalesce(content_type, 'application/json') as type,
           coalesce(headers, '{}')::text as headers,
           to_json(deliver_after) #>> '{}' as after, to_json(expires_at) #>> '{}' as expires
    from ${first ?? ""}`;
  return call<Row>(query, { strings: [select, ...rest], values }, ROLE);
}

/** Reads text as hex, which no character set changes. `from` surrounds `value`. */
async function mysqlRows(query: Query, from: [string, string], value: string): Promise<Row[]> {
  const select = `
    select hex(id) as id, hex(topic) as topic, hex(message_key) as \`key\`,
           to_base64(payload) as payload, hex(coalesce(content_type, 'application/json')) as type,
           hex(coalesce(headers, '{}')) as headers, concat(n) as position,
           concat(replace(created_at, ' ', 'T'), 'Z') as created,
           concat(replace(deliver_after, ' ', 'T'), 'Z') as after,
           concat(replace(expires_at, ' ', 'T'), 'Z') as expires
    from ${from[0]}`;
  const statement = { strings: [select, from[1]], values: [value] };
  const text = (hex: string): string => Buffer.from(hex, "hex").toString();
  return (await call<Row>(query, statement, ROLE)).map((row) => ({
    ...row,
    id: uuidText(row.id),
    topic: text(row.topic),
    key: row.key && text(row.key),
    type: text(row.type),
    headers: text(row.headers),
  }));
}
