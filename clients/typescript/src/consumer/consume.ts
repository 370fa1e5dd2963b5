import { describe, SetupError } from "../errors";
import { type Health, Status } from "./health";
import { Maintenance } from "./maintenance";
import type { TypedMessage } from "./message";
import { type BatchConsumerOptions, type ConsumerOptions, settingsOf } from "./options";
import { Queue } from "./queue";
import { Scheduler } from "./scheduler";
import type { Reader, Source } from "./source";
import { State } from "./state";
import { controller, outageBackoff, sleep, within } from "./waiting";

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
  const state = new State(settings, status);
  const { stopping } = state;
  const drained = controller();
  const scheduler = new Scheduler(state, () => reader.onRoom?.());
  const maintenance = new Maintenance(state, scheduler);
  const reader: Reader = {
    consumer: settings.name,
    idHeader: settings.idHeader,
    maxPending: settings.maxPending,
    logger: settings.logger,
    stopping,
    drained: drained.signal,
    hasRoom: () => scheduler.hasRoom(),
    submit: (delivery) => scheduler.submit(delivery),
    lost: (count) => maintenance.reportLoss(count),
    fetched(lag) {
      if (!status.fetched) maintenance.reportSoon();
      Object.assign(status, { fetched: true, lag, brokerUnavailableSince: undefined });
    },
  };
  const { source } = settings;
  const queue = new Queue(state, scheduler, () => {
    if (source === undefined) reader.fetched();
  });
  if (source === undefined) settings.logger.info?.("has no broker, and reads only its queue");
  const started = untilReady(state, async () => (await queue.open()) && maintenance.start());
  const launch = (loop: () => Promise<void>): Promise<void> => started.then(loop).catch(state.fail);
  const reporting = launch(() => maintenance.keepReporting());
  const polling = launch(() => keepPolling(state, scheduler, queue));
  const loops = [launch(() => maintenance.keepPruning())];
  if (source) loops.push(launch(() => keepReading(state, source, reader)));

  await sleep(Infinity, stopping, settings.signal ?? stopping);
  state.stop();
  await within(settings.shutdownTimeoutMs, scheduler.drain());
  drained.abort();
  // A report or fetch that is still on its way must not follow the last one.
  const last = [reporting.then(() => maintenance.stop()), polling.then(() => queue.close())];
  await within(DISCONNECT_TIMEOUT_MS, Promise.all([...loops, ...last]));
  if (state.errors.length > 0) throw state.errors[0];
}

/** Waits until the database works and `also` succeeds, or until the shutdown. */
async function untilReady<Tx>(state: State<Tx>, also?: () => Promise<boolean>): Promise<void> {
  for (let failures = 1; !state.stopping.aborted; failures++) {
    if ((await state.probe()) && (also === undefined || (await also()))) return;
    await sleep(outageBackoff(failures), state.stopping);
  }
}

async function keepReading<Tx>(state: State<Tx>, source: Source, reader: Reader): Promise<void> {
  const {
    settings: { logger },
    status,
    stopping,
  } = state;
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
      await untilReady(state);
    }
  }
}

/** Hands the queue's messages to the workers, and restarts the workers after an outage. */
async function keepPolling<Tx>(
  state: State<Tx>,
  scheduler: Scheduler<Tx>,
  queue: Queue<Tx>,
): Promise<void> {
  const { status, stopping } = state;
  while (!stopping.aborted) {
    if (!status.databaseAvailable) {
      await untilReady(state);
      continue;
    }
    scheduler.dispatch();
    const pause = await queue.read();
    if (pause > 0) await state.poll.wait(pause, stopping);
  }
}
