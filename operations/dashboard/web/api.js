// Calls the HTTP API. The types are generated from its OpenAPI document when the code is checked.

/** The server ends a request after 30 s. In milliseconds. */
const TIMEOUT = 40_000;

export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {string} kind
   */
  constructor(message, kind) {
    super(message);
    this.kind = kind;
  }
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @returns {Promise<any>}
 */
export async function call(method, path, body) {
  const json = body
    ? { headers: { "content-type": "application/json" }, body: JSON.stringify(body) }
    : {};
  const signal = AbortSignal.timeout(TIMEOUT);
  const response = await fetch(`api/v1/${path}`, { method, signal, ...json }).catch(() => {
    throw new ApiError("The dashboard's server cannot be reached.", "unavailable");
  });
  const result = await response.json().catch(() => null);
  if (response.ok && (result || response.status === 204)) return result;
  if (response.status === 401 && path !== "session") dispatchEvent(new Event("logged-out"));
  const text =
    result?.error ?? `The server returned an unexpected response, with status ${response.status}.`;
  throw new ApiError(text, result?.kind ?? "unavailable");
}

/**
 * @param {string} path
 * @param {URLSearchParams | Record<string, string | number | null | undefined>} [query]
 */
export const get = (path, query = {}) => call("GET", href(path, query));

/**
 * Returns `path` with the parameters that have a value.
 * @param {string} path
 * @param {URLSearchParams | Record<string, string | number | null | undefined>} query
 */
export function href(path, query) {
  const pairs = query instanceof URLSearchParams ? [...query] : Object.entries(query);
  const set = pairs.filter(([, value]) => value != null && value !== "");
  return set.length
    ? `${path}?${new URLSearchParams(set.map(([name, value]) => [name, String(value)]))}`
    : path;
}

/** @param {unknown} error */
export const reason = (error) => (error instanceof Error ? error.message : String(error));

/** @param {number} milliseconds */
export const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));
