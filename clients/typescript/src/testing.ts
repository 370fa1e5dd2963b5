/** Reads the message table, so that a test can assert what the code under test enqueued. */
import { call, type Identifier, type Query, scalar, sql } from "./database";

export interface EnqueuedMessage {
  readonly id: string;
  readonly topic: string;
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

interface Row {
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

export async function lastSeq(query: Query, schema: Identifier): Promise<bigint> {
  const statement = sql`select coalesce(max(seq), 0)::text as value from ${schema}.message`;
  return BigInt(await scalar(query, statement, ROLE));
}

export async function messagesAfter(
  query: Query,
  schema: Identifier,
  seq: bigint,
): Promise<EnqueuedMessage[]> {
  const statement = sql`
    select id::text, topic, key, encode(payload, 'base64') as payload,
           coalesce(content_type, 'application/json') as type,
           coalesce(headers, '{}')::text as headers,
           to_json(deliver_after) #>> '{}' as after, to_json(expires_at) #>> '{}' as expires
    from ${schema}.message where seq > ${String(seq)}::bigint order by seq`;
  return (await call<Row>(query, statement, ROLE)).map((row) => {
    const payload = Buffer.from(row.payload, "base64");
    return {
      id: row.id,
      topic: row.topic,
      key: row.key,
      payload,
      contentType: row.type,
      headers: JSON.parse(row.headers) as Record<string, string>,
      deliverAfter: row.after === null ? null : new Date(row.after),
      expiresAt: row.expires === null ? null : new Date(row.expires),
      json: (): unknown => JSON.parse(payload.toString()),
    };
  });
}
