import { describe, rootMessage, SetupError } from "../errors";
import { type ConsumerOptions, type Settings, settingsOf } from "./options";
import type { Reader } from "./source";
import { pruneInbox, reportProgress } from "./store";
import { controller, outageBackoff, sleep, within } from "./waiting";
import { Workers } from "./workers";

const PRUNE_INTERVAL_MS = 3_600_000;
/** How long a shutdown waits for the last acknowledgements and for leaving the group. */
const DISCONNECT_TIMEOUT_MS = 5000;

/** What the progress reports know about the source. */
interface SourceState {
  lag?: (() => number) | undefined;
  /** Messages in an unreachable broker count as waiting since this time. */
  unavailableSince?: Date | undefined;
  failures: number;
}

/**
 * Applies each message of the source once, until `signal` aborts. Outages do not end it. Rejects
 * with `SetupError` if the schema, a privilege or a compression codec is missing.
 */
export async function consume<Tx>(options: ConsumerOptions<Tx>): Promise<void> {
  const settings = settingsOf(options);
  if (settings.signal?.aborted) return;
  const stopping = controller();
  const drained = controller();
  const errors: unknown[] = [];
  const fail = (error: unknown): void => {
    errors.push(error);
    stopping.abort();
  };
  const workers = new Workers(settings, stopping.signal, fail);
  const state: SourceState = { failures: 0 };
  const reader: Reader = {
    consumer: settings.name,
    idHeader: settings.idHeader,
    logger: settings.logger,
    stopping: stopping.signal,
    drained: drained.signal,
    submit: (delivery) => workers.submit(delivery),
    connected: (lag) => Object.assign(state, { lag, unavailableSince: undefined, failures: 0 }),
  };
  const loops = [
    keepReading(settings, reader, state),
    keepReporting(settings, workers, state, stopping.signal),
    keepPruning(settings, stopping.signal),
  ].map((loop) => loop.catch(fail));

  await sleep(Infinity, stopping.signal, settings.signal ?? stopping.signal);
  stopping.abort();
  await within(settings.shutdownTimeoutMs, workers.idle());
  drained.abort();
  await within(DISCONNECT_TIMEOUT_MS, Promise.all(loops));
  if (errors.length > 0) throw errors[0];
}

async function keepReading<Tx>(
  { source, logger }: Settings<Tx>,
  reader: Reader,
  state: SourceState,
): Promise<void> {
  while (!reader.stopping.aborted) {
    try {
      await source.read(reader);
    } catch (error) {
      if (error instanceof SetupError) throw error;
      state.lag = undefined;
      state.unavailableSince ??= new Date();
      logger.warn(`cannot read from ${source.broker}: ${describe(error)}`);
      await sleep(outageBackoff(++state.failures), reader.stopping);
    }
  }
}

async function keepReporting<Tx>(
  settings: Settings<Tx>,
  workers: Workers<Tx>,
  state: SourceState,
  stopping: AbortSignal,
): Promise<void> {
  while (!stopping.aborted) {
    try {
      await reportProgress(settings, workers.oldest() ?? state.unavailableSince, state.lag?.());
    } catch (error) {
      settings.logger.warn(`cannot report progress: ${reason(error)}`);
    }
    await sleep(settings.progressIntervalMs, stopping);
  }
}

async function keepPruning<Tx>(settings: Settings<Tx>, stopping: AbortSignal): Promise<void> {
  const { inboxRetentionMs } = settings;
  while (inboxRetentionMs !== undefined && !stopping.aborted) {
    try {
      if (await pruneInbox(settings, inboxRetentionMs)) continue;
    } catch (error) {
      settings.logger.warn(`cannot prune the inbox: ${reason(error)}`);
    }
    await sleep(PRUNE_INTERVAL_MS, stopping);
  }
}

function reason(error: unknown): string {
  return error instanceof SetupError ? error.message : rootMessage(error);
}
