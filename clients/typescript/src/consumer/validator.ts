/** Checks a parsed payload with the application's own validator. */

interface Issue {
  readonly message: string;
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined;
}

type Outcome<T> =
  { readonly value: T; readonly issues?: undefined } | { readonly issues: readonly Issue[] };

/** The part of a Standard Schema that this package uses. Zod and Valibot implement it. */
export interface StandardSchema<T> {
  readonly "~standard": {
    readonly validate: (value: unknown) => Outcome<T> | Promise<Outcome<T>>;
  };
}

/** A Standard Schema, a type guard, or a function that returns the value or throws. */
export type Validator<T> =
  StandardSchema<T> | ((value: unknown) => value is T) | ((value: unknown) => T | Promise<T>);

/** Returns a function that resolves to the valid value, or rejects. */
export function parserOf(validator: unknown): (value: unknown) => Promise<unknown> {
  // A schema may be a function too.
  const standard = (validator as Partial<StandardSchema<unknown>> | null)?.["~standard"];
  if (standard) {
    return async (value) => {
      const outcome = await standard.validate(value);
      if (outcome.issues) throw new Error(outcome.issues.map(describeIssue).join("; "));
      return outcome.value;
    };
  }
  if (typeof validator !== "function") {
    throw new TypeError("a validator must be a function or a Standard Schema");
  }
  return async (value) => {
    const result = await (validator as (value: unknown) => unknown)(value);
    // A function that returns the payload `false` has accepted it.
    if (result === false && value !== false) throw new Error("the validator returned false");
    return result === true || result === undefined ? value : result;
  };
}

function describeIssue({ message, path = [] }: Issue): string {
  const names = path.map((step) => String(typeof step === "object" ? step.key : step));
  return names.length > 0 ? `${names.join(".")}: ${message}` : message;
}
