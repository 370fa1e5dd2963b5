/** Enqueues a message unless its dedup key is taken. */
import { type Identifier, type Query, sql } from "./database";
import type { Write } from "./guard";
import * as mysql from "./mysql";
import { duration, encode, encodeKey, type Key, type OutgoingMessage } from "./outgoing";

export interface DedupOptions {
  /** Only the first message of a topic with this key is stored. It is independent of `key`. */
  dedupKey: Key;
  /** How long the first message holds the key, in milliseconds by the database's clock. */
  dedupWindowMs: number;
}

export function enqueueOnce(
  query: Query,
  schema: Identifier,
  { dedupKey, dedupWindowMs, ...outgoing }: OutgoingMessage & DedupOptions,
): Write<string> {
  const key = encodeKey("dedupKey", dedupKey);
  const windowMs = duration("dedupWindowMs", dedupWindowMs);
  if (windowMs === null) throw new TypeError("dedupWindowMs is required");
  const message = encode(outgoing);
  const document = { ...message, dedup_key: key, window_ms: windowMs };
  return {
    onFake: (fake) => fake.enqueueOnce(message, key, windowMs),
    async onMySql(write) {
      const row = mysql.toRow(message, mysql.isRelative(message) ? await mysql.now(query) : 0);
      const values = [key, mysql.seconds(windowMs), ...mysql.argumentsOf(row)];
      return await mysql.text(write, mysql.procedure("enqueue_once", ...values));
    },
    onPostgres: (write) =>
      write(
        (transaction) => sql`
          select case when coalesce(pg_current_xact_id_if_assigned()::text, '') like ${transaction}
            then ${schema}.enqueue_once_bytes(
              dedup_key, window_ms * interval '1 millisecond',
              topic, decode(payload, 'base64'), content_type, key, headers,
              coalesce(deliver_after, clock_timestamp() + delay_ms * interval '1 millisecond'),
              coalesce(expires_at, clock_timestamp() + expires_in_ms * interval '1 millisecond'),
              id)::text end as value, pg_current_xact_id()::text as xid
          from json_to_record(${JSON.stringify(document)}::json) as m(
            dedup_key text, window_ms float8, topic text, payload text, content_type text, key text,
            headers jsonb, delay_ms float8, deliver_after timestamptz, expires_in_ms float8,
            expires_at timestamptz, id uuid)`,
      ),
  };
}
