/** The consumer's log output. */

const REPEAT_AFTER_MS = 10_000;
/** Subjects may come from messages, so there is a limit for each kind of warning. */
const MAX_SUBJECTS = 100;

/** `console`, pino, winston and NestJS loggers all fit. */
export interface Logger {
  warn(message: string): void;
  error(message: string): void;
  /** Without it, and with `console`, such lines go to `warn`. */
  info?(message: string): void;
}

/** Adds the consumer's name to each line. */
export class Log implements Logger {
  private readonly warnedAt = new Map<string, number>();
  private readonly warned = new Map<string, Set<string>>();

  constructor(
    private readonly consumer: string | undefined,
    private readonly logger: Logger,
  ) {}

  info(message: string): void {
    this.write("info", `: ${message}`);
  }

  warn(message: string): void {
    this.write("warn", `: ${message}`);
  }

  error(message: string): void {
    this.write("error", `: ${message}`);
  }

  /** Logs a warning that already names the consumer. */
  warnVerbatim(message: string): void {
    this.logger.warn(oneLine(message));
  }

  /** Logs at most one warning about `subject` in 10 s. */
  warnThrottled(subject: string, message: string): void {
    const now = performance.now();
    if (now - (this.warnedAt.get(subject) ?? -Infinity) < REPEAT_AFTER_MS) return;
    this.warnedAt.set(subject, now);
    this.warn(message);
  }

  /** Logs one warning of this kind about `subject`. */
  warnOnce(kind: string, subject: string, message: string): void {
    if (!this.wouldWarn(kind, subject)) return;
    this.warned.set(kind, (this.warned.get(kind) ?? new Set<string>()).add(subject));
    this.warn(message);
  }

  wouldWarn(kind: string, subject: string): boolean {
    const subjects = this.warned.get(kind);
    return subjects === undefined || (subjects.size < MAX_SUBJECTS && !subjects.has(subject));
  }

  /** Indents each line, so that none can pass for a log entry. `traceOf` has escaped the rest. */
  trace(messageId: string, trace: string | undefined): void {
    if (trace === undefined) return;
    const heading = oneLine(`${this.name}: stack trace of message ${messageId}:`);
    this.logger.warn([heading, ...trace.split("\n")].join("\n  "));
  }

  paused(isPaused: boolean): void {
    if (isPaused)
      this.write("warn", " is paused. Hint: `outbox resume` lets its handlers run again");
    else this.write("info", " is resumed");
  }

  stopped(level: "info" | "error", cause: string): void {
    this.write(level, ` stopped: ${cause}`);
  }

  private get name(): string {
    return this.consumer === undefined ? "commitsend" : `consumer "${this.consumer}"`;
  }

  private write(level: keyof Logger, text: string): void {
    const { logger } = this;
    const line = oneLine(`${this.name}${text}`);
    if (level !== "info") logger[level](line);
    // `console.info` would write into the application's standard output.
    else if (logger.info && logger !== console) logger.info(line);
    else logger.warn(line);
  }
}

/** For warnings outside a consumer. */
export const processLog = new Log(undefined, console);

/** An error can quote a payload, which must not forge a line of the log output. */
export function oneLine(text: string): string {
  return text.replace(/[\p{Cc}\u2028\u2029]/gu, (found) =>
    found === "\n" ? "\\n" : `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
}
