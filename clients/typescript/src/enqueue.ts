/** The enqueue statements. Each binds one JSON text, so no library converts arrays or dates. */
import { type Identifier, type Query, scalar, sql } from "./database";
import type { EncodedMessage } from "./outgoing";

export function enqueueOne(
  query: Query,
  schema: Identifier,
  message: EncodedMessage,
): Promise<string> {
  return scalar(
    query,
    sql`select ${schema}.enqueue_bytes(
          topic, decode(payload, 'base64'), content_type, key, headers,
          coalesce(deliver_after, clock_timestamp() + delay_ms * interval '1 millisecond'),
          coalesce(expires_at, clock_timestamp() + expires_in_ms * interval '1 millisecond'),
          id)::text as value
        from json_to_record(${JSON.stringify(message)}::json) as m(
          topic text, payload text, content_type text, key text, headers jsonb, delay_ms float8,
          deliver_after timestamptz, expires_in_ms float8, expires_at timestamptz, id uuid)`,
  );
}

export async function enqueueBatch(
  query: Query,
  schema: Identifier,
  messages: EncodedMessage[],
): Promise<string[]> {
  if (messages.length === 0) return [];
  const rows = JSON.stringify(messages.map((message, n) => ({ ...message, n })));
  const ids = await scalar(
    query,
    sql`select array_to_string(${schema}.enqueue_many_bytes(
          array_agg(topic order by n), array_agg(decode(payload, 'base64') order by n),
          array_agg(content_type order by n), array_agg(key order by n),
          array_agg(headers order by n),
          array_agg(coalesce(deliver_after, t + delay_ms * interval '1 millisecond') order by n),
          array_agg(coalesce(expires_at, t + expires_in_ms * interval '1 millisecond') order by n),
          array_agg(id order by n)), ',') as value
        from clock_timestamp() as t, json_to_recordset(${rows}::json) as m(
          topic text, payload text, content_type text, key text, headers jsonb, delay_ms float8,
          deliver_after timestamptz, expires_in_ms float8, expires_at timestamptz, id uuid,
          n integer)`,
  );
  return ids.split(",");
}
