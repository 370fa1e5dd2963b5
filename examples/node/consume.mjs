// Adds each order to its customer's account exactly once, from Node.
//
//     npm install
//     psql postgres://owner@localhost/shop -f ../consumer.sql
//     DATABASE_URL=postgres://billing@localhost/shop BROKER=localhost:9092 node consume.mjs
//
// The message's id and its effect are committed together. Whatever ends this program, the record is delivered again, and
// `outbox.accept` says whether it was applied. So it ends when its database is away, for its supervisor to start it again.

import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'
import pg from 'pg'

const NAME = 'billing' // in the inbox, and as a group of the broker
const ATTEMPTS = 5 // then a record becomes a dead letter, and the next one has its turn
const REMEMBERED = '14 days' // must be longer than the broker keeps records

/** The effect. What is written through `db` counts once; a mail or a call might be repeated. */
async function apply(db, order) {
  await db.query(
    `insert into account as a values ($1, 1, $2) on conflict (customer) do update
        set orders = a.orders + 1, total_cents = a.total_cents + excluded.total_cents`,
    [order.customer, order.amount_cents],
  )
}

async function applyOnce(db, id, message) {
  await db.query('begin')
  try {
    const accepted = await db.query('select outbox.accept($1, $2) as first', [NAME, id])
    if (accepted.rows[0].first) await apply(db, JSON.parse(message.value))
    await db.query('commit')
  } catch (error) {
    await db.query('rollback') // When even that fails the database is away, and the program ends.
    throw error
  }
}

async function handle(db, { topic, partition, message, heartbeat }) {
  // A header can hold any bytes, but PostgreSQL stores no NUL.
  const text = (bytes) => String(bytes).replaceAll('\0', '\ufffd')
  const headers = Object.fromEntries(
    Object.entries(message.headers ?? {}).map(([name, value]) => [text(name), text(value)]),
  )
  for (let attempt = 1; ; attempt++) {
    try {
      if (headers.ce_type !== 'order.placed') {
        throw new SyntaxError(`no handler for event type ${headers.ce_type}`)
      }
      return await applyOnce(db, headers.ce_id, message)
    } catch (error) {
      console.warn(`offset ${message.offset}, attempt ${attempt}: ${error}`)
      // The same would happen again to what cannot be read (22 and 23: the database refuses the data).
      const isPermanent = error instanceof SyntaxError || /^2[23]/.test(error.code)
      if (attempt === ATTEMPTS || isPermanent) {
        return await giveUp(db, { topic, partition, message, headers, attempt, error })
      }
      await pause(100 * 4 ** attempt, heartbeat)
    }
  }
}

/** KafkaJS tells the broker only between records that this consumer lives: a long pause must do so itself. */
async function pause(milliseconds, heartbeat) {
  for (let left = milliseconds; left > 0; left -= 3_000) {
    await sleep(Math.min(left, 3_000))
    await heartbeat()
  }
}

/** Keeps the record for `outbox dead letters`, which can put it back. */
async function giveUp(db, { topic, partition, message, headers, attempt, error }) {
  const why = String(error).replaceAll('\0', '') // It may cite the payload, and PostgreSQL's text holds no NUL.
  const own = Object.entries(headers).filter(([name]) => !/^(ce_(?!type$)|content-type$)/.test(name))
  await db.query(
    `insert into outbox.inbox_dead (consumer, message_id, topic, partition, "offset", key, payload,
         content_type, headers, attempts, error) values ($1,
         substring($2::text from '^[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}$')::uuid,
         $3, $4, $5, $6, $7, $8, $9, $10, $11)
         on conflict on constraint inbox_dead_record do update
         set attempts = excluded.attempts, error = excluded.error, dead_at = now()`,
    [NAME, headers.ce_id, topic, partition, message.offset, message.key, message.value ?? Buffer.alloc(0),
      headers['content-type'], JSON.stringify(Object.fromEntries(own)), attempt, why],
  )
}

async function forgetOldIds(db) {
  await db.query('delete from outbox.inbox where consumer = $1 and accepted_at < now() - $2::interval', [
    NAME,
    REMEMBERED,
  ])
}

function end(error) {
  console.error(error)
  process.exit(1)
}

const db = new pg.Client({ connectionString: process.env.DATABASE_URL })
db.on('error', end)
await db.connect()
await forgetOldIds(db)
const kafka = new kafkajs.Kafka({ brokers: [process.env.BROKER], logLevel: kafkajs.logLevel.ERROR })
const consumer = kafka.consumer({
  groupId: NAME,
  sessionTimeout: 10_000, // then others go on for one that has crashed
  retry: { restartOnFailure: async () => false },
})
consumer.on('consumer.crash', ({ payload }) => end(payload.error))
await consumer.connect()
await consumer.subscribe({ topics: ['orders'], fromBeginning: true })
// An offset is committed after its record was handled.
await consumer.run({ eachMessage: (record) => handle(db, record) })
const pruning = setInterval(() => forgetOldIds(db).catch(end), 3_600_000)

process.once('SIGTERM', async () => {
  clearInterval(pruning)
  await consumer.disconnect()
  await db.end()
})
