// An order service whose data is not in the outbox's database: here it is a folder of files.
//
//     export SHOP_TOKEN=…            # of the [[prepared.client]] in the relay's configuration
//     node prepare.mjs               # its check_url: http://127.0.0.1:8080/outbox/{id}
//     curl -d '{"customer": "ann", "amount_cents": 1200}' http://127.0.0.1:8080/orders
//
// It prepares the message, commits the order, and says so. Kill it anywhere in between: the relay asks
// what became of the order, and the message is sent exactly when the order is there. Needs no packages.

import { randomUUID } from 'node:crypto'
import { link, mkdir, open, readFile, unlink } from 'node:fs/promises'
import { createServer } from 'node:http'
import { json } from 'node:stream/consumers'

const relay = process.env.RELAY ?? 'http://127.0.0.1:9188'
const token = process.env.SHOP_TOKEN
const data = process.env.DATA ?? 'orders'

/** One call to the relay. Making it again is always right. */
async function tell(path, body) {
  const answer = await fetch(`${relay}/v1/prepared${path}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${token}`, 'content-type': 'application/json' },
    body: body && JSON.stringify(body),
    signal: AbortSignal.timeout(10_000),
  })
  const told = await answer.json()
  if (!answer.ok) throw new Error(told.error)
}

async function sync(path, flags, text) {
  const file = await open(path, flags)
  try {
    if (text !== undefined) await file.writeFile(text)
    await file.sync()
  } finally {
    await file.close()
  }
}

/** Writes down what became of a message, an order or null, unless that was decided before; answers what stands. */
async function decide(message, order) {
  const [file, draft] = [`${data}/${message}.json`, `${data}/${randomUUID()}.draft`]
  await sync(draft, 'wx', JSON.stringify(order))
  try {
    // The one step that decides: it fails when the file is there.
    await link(draft, file)
  } catch (error) {
    if (error.code !== 'EEXIST') throw error
  } finally {
    await unlink(draft)
  }
  await sync(data, 'r')
  return JSON.parse(await readFile(file, 'utf8'))
}

async function placeOrder({ customer, amount_cents }) {
  const id = randomUUID()
  const order = { id, customer, amount_cents }
  const headers = { ce_type: 'order.placed' }
  await tell('', { id, topic: 'orders', key: customer, headers, payload: order })
  const placed = await decide(id, amount_cents > 0 ? order : null)
  // If this does not get through the relay will ask.
  await tell(`/${id}/${placed ? 'commit' : 'rollback'}`).catch(() => {})
  return placed ? [201, placed] : [422, { error: 'there is nothing to pay' }]
}

/** What became of a message. If there is no order yet, there never will be. */
async function state(message) {
  if (!/^[0-9a-f-]{36}$/.test(message)) return [404, { error: 'no such message' }]
  return [200, { state: (await decide(message, null)) ? 'committed' : 'rolled_back' }]
}

const server = createServer(async (request, response) => {
  const answer = request.method === 'POST'
    ? json(request).then(placeOrder)
    : state(request.url.replace('/outbox/', ''))
  const [status, body] = await answer.catch((error) => [503, { error: error.message }])
  response.writeHead(status, { 'content-type': 'application/json' }).end(JSON.stringify(body))
})

await mkdir(data, { recursive: true })
const [host, port] = (process.env.LISTEN ?? '127.0.0.1:8080').split(':')
server.listen(Number(port), host)
