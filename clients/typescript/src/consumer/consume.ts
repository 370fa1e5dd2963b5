import { describe, SetupError } from "../errors";
import { Context, reason } from "./state";
import { type Health, Status } from "./health";
import type { TypedMessage } from "./message";
import { type BatchConsumerOptions, type ConsumerOptions, settingsOf } from "./options";
import { Queue } from "./queue";
import { Reports } from "./maintenance";
import type { Reader, Source } from "./source";
import { controller, outageBackoff, sleep, within } from "./waiting";
import { Workers } from "./scheduler";

const PRUNE_INTERVAL_MS = 3_600_000;
/** How long a shutdown waits for the last acknowledgements and report, and to leave the group. */
const DISCONNECT_TIMEOUT_MS = 5000;

/** A running consumer. It settles when the consumer has ended. */
export interface Consumer extends Promise<void> {
  /** Returns the current state, without a call to the database or the broker. */
  health(): Health;
}

/**
 * Applies each message of the consumer's queue and source once, until `signal` aborts. Outages do
 * not end it. Rejects with `SetupError` if the schema, a privilege or a codec is missing.
 */
export function consume<Tx>(
  options: ConsumerOptions<Tx, TypedMessage> | BatchConsumerOptions<Tx, TypedMessage>,
): Consumer {
  const status = new Status();
  const running = run(options, status).finally(() => (status.stopped = true));
  return Object.assign(running, { health: () => status.health() });
}

async function run<Tx>(
  options: ConsumerOptions<Tx, TypedMessage> | BatchConsumerOptions<Tx, TypedMessage>,
  status: Status,
): Promise<void> {
  const settings = settingsOf(options);
  if (settings.signal?.aborted) return;
  const context = new Context(settings, status);
  const { stopping } = context;
  const drained = controller();
  const workers = new Workers(context, () => reader.onRoom?.());
  const reports = new Reports(context, workers);
  const reader: Reader = {
    consumer: settings.name,
    idHeader: settings.idHeader,
    maxPending: settings.maxPending,
    logger: settings.logger,
    stopping,
    drained: drained.signal,
    hasRoom: () => workers.hasRoom(),
    submit: (delivery) => workers.submit(delivery),
    lost: (count) => reports.addLost(count),
    fetched(lag) {
      if (!status.fetched) reports.hurry();
      Object.assign(status, { fetched: true, lag, brokerUnavailableSince: undefined });
    },
  };
  const { source } = settings;
  const queue = new Queue(context, workers, () => {
    if (source === undefined) reader.fetched();
  });
  if (source === undefined) settings.logger.info?.("has no broker, and reads only its queue");
  const started = untilReady(context, async () => (await queue.open()) && reports.start());
  const launch = (loop: () => Promise<void>): Promise<void> =>
    started.then(loop).catch(context.fail);
  const reporting = launch(() => reports.keepReporting());
  const polling = launch(() => keepPolling(context, workers, queue));
  const loops = [launch(() => keepPruning(context))];
  if (source) loops.push(launch(() => keepReading(context, source, reader)));

  await sleep(Infinity, stopping, settings.signal ?? stopping);
  context.stop();
  await within(settings.shutdownTimeoutMs, workers.drain());
  drained.abort();
  // A report or fetch that is still on its way must not follow the last one.
  const last = [reporting.then(() => reports.stop()), polling.then(() => queue.close())];
  await within(DISCONNECT_TIMEOUT_MS, Promise.all([...loops, ...last]));
  if (context.errors.length > 0) throw context.errors[0];
}

/** Waits until the database works and `also` succeeds, or until the shutdown. */
async function untilReady<Tx>(context: Context<Tx>, also?: () => Promise<boolean>): Promise<void> {
  for (let failures = 1; !context.stopping.aborted; failures++) {
    if ((await context.probe()) && (also === undefined || (await also()))) return;
    await sleep(outageBackoff(failures), context.stopping);
  }
}

async function keepReading<Tx>(
  context: Context<Tx>,
  source: Source,
  reader: Reader,
): Promise<void> {
  const {
    settings: { logger },
    status,
    stopping,
  } = context;
  let failures = 0;
  while (!stopping.aborted) {
    try {
      await source.read(reader);
    } catch (error) {
      if (error instanceof SetupError) throw error;
      failures = status.brokerUnavailableSince ? failures + 1 : 1;
      status.lag = undefined;
      status.brokerUnavailableSince ??= new Date();
      logger.warn(`cannot read from ${source.broker}: ${describe(error)}`);
      await sleep(outageBackoff(failures), stopping);
      await untilReady(context);
    }
  }
}

/** Hands the queue's messages to the workers, and restarts the workers after an outage. */
async function keepPolling<Tx>(
  context: Context<Tx>,
  workers: Workers<Tx>,
  queue: Queue<Tx>,
): Promise<void> {
  const { status, stopping } = context;
  while (!stopping.aborted) {
    if (!status.databaseAvailable) {
      await untilReady(context);
      continue;
    }
    workers.dispatch();
    const pause = await queue.read();
    if (pause > 0) await context.poll.wait(pause, stopping);
  }
}

async function keepPruning<Tx>({ settings, stopping, store }: Context<Tx>): Promise<void> {
  const { inboxRetentionMs } = settings;
  while (inboxRetentionMs !== undefined && !stopping.aborted) {
    try {
      if (await store.prune(inboxRetentionMs)) continue;
    } catch (error) {
      settings.logger.warn(`cannot prune the inbox: ${reason(error)}`);
    }
    await sleep(PRUNE_INTERVAL_MS, stopping);
  }
}
