/** An event's type is CloudEvents' `type`, which travels in the header `ce_type`. */
import { checkText } from "./checks";

type Headers = Readonly<Record<string, string>>;

export function typeOf({ topic, headers }: { topic: string; headers: Headers }): string {
  return headers.ce_type || topic;
}

/** Adds `type`. It is not enumerable, so tests that compare whole messages need not name it. */
export function withType<M extends { topic: string; headers: Headers }>(
  message: M,
): M & { readonly type: string } {
  const value = typeOf(message);
  return Object.defineProperty(message, "type", { value }) as M & { type: string };
}

export function checkType(type: unknown): string {
  const text = checkText("type", type);
  if (text === "") throw new TypeError('type is empty. Hint: pass a name such as "order.placed"');
  return text;
}

/** Returns the header that the option `type` adds to `headers`. */
export function typeHeader(type: string | undefined, headers: Headers | undefined): Headers {
  if (type === undefined) return {};
  checkType(type);
  const explicit = headers?.ce_type ?? type;
  if (explicit !== type) {
    throw new TypeError(
      `type "${type}" differs from the header ce_type "${explicit}". Hint: set only one of them`,
    );
  }
  return { ce_type: type };
}
