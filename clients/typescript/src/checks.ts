/** Argument checks. JavaScript callers have no compiler, and a misspelled option must not pass. */

const CANONICAL = /^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$/;
const UUID = /^([0-9a-f]{8})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{12})$/;

/** Returns the canonical form of a UUID. Accepts the same forms as the Rust consumer. */
export function parseUuid(text: unknown): string | undefined {
  if (typeof text !== "string") return undefined;
  if (CANONICAL.test(text)) return text;
  const bare = text.toLowerCase().replace(/^urn:uuid:(.{36})$|^\{(.{36})\}$/, "$1$2");
  if (bare.length !== 32 && bare.length !== 36) return undefined;
  return UUID.exec(bare)?.slice(1).join("-");
}

/** Like `parseUuid`. The nil UUID is no ID, because publishers send it for every message. */
export function parseId(text: unknown): string | undefined {
  const id = parseUuid(text);
  return id === "00000000-0000-0000-0000-000000000000" ? undefined : id;
}

export function checkUuid(name: string, value: unknown): string {
  const uuid = parseUuid(value);
  if (uuid === undefined) throw new TypeError(`${name} must be a UUID`);
  return uuid;
}

/** Replaces what PostgreSQL's text and jsonb cannot store: NUL and lone surrogates. */
export function storable(text: string): string {
  return text.replace(/[\0\p{Surrogate}]/gu, "\uFFFD");
}

/** Returns the longest storable start of the text that has at most `bytes` in UTF-8. */
export function truncate(text: string, bytes: number): string {
  const whole = storable(text);
  return whole.slice(0, new TextEncoder().encodeInto(whole, new Uint8Array(bytes)).read);
}

export function checkText(name: string, value: unknown): string {
  if (typeof value !== "string") {
    throw new TypeError(`${name} must be a string, not ${value === null ? "null" : typeof value}`);
  }
  if (storable(value) !== value) {
    throw new TypeError(`${name} contains NUL or a lone surrogate, which PostgreSQL cannot store`);
  }
  return value;
}

/** Checks the name of a consumer or an instance. */
export function checkName(name: string, value: unknown): string {
  const text = checkText(name, value);
  if (text === "" || Buffer.byteLength(text) > 63) {
    throw new RangeError(`${name} must be 1 to 63 bytes long`);
  }
  return text;
}

export function checkInteger(name: string, value: number, min: number, max: number): number {
  if (!Number.isInteger(value) || value < min || value > max) {
    throw new RangeError(`${name} must be an integer from ${min} to ${max}, not ${value}`);
  }
  return value;
}

export function checkFunction<F>(name: string, value: F | undefined): F {
  if (typeof value !== "function") throw new TypeError(`${name} must be a function`);
  return value;
}

export function rejectUnknown(rest: object): void {
  const [name] = Object.keys(rest);
  if (name !== undefined) throw new TypeError(`unknown option "${name}"`);
}

export function checkChoice<T>(name: string, value: T, ...choices: T[]): T {
  if (choices.includes(value)) return value;
  throw new TypeError(`${name} must be ${choices.map((one) => JSON.stringify(one)).join(" or ")}`);
}
