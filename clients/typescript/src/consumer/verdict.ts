/** What happens to a claimed message. */
export enum Verdict {
  /** Run its handler. Its id is now in the inbox. */
  Apply = "a",
  /** It was applied before. */
  Duplicate = "d",
  /** This copy was dead-lettered before. */
  DeadLettered = "f",
  /** Pass it to `inbox_requeue`. */
  Defer = "s",
  /** It waits in the queue, or its job is outdated. */
  Waiting = "w",
}

/** Whether a job that ends with this verdict lets its lane continue. */
export function advances(verdict: Verdict): boolean {
  return verdict !== Verdict.Defer && verdict !== Verdict.Waiting;
}

const BY_LETTER = new Map<string, Verdict>(Object.values(Verdict).map((each) => [each, each]));

/** Reads the letter that `inbox_claim` returns for each message. */
export function parseVerdicts(letters: string): Verdict[] {
  return letters.split("").map((letter) => {
    const verdict = BY_LETTER.get(letter);
    if (!verdict) throw new Error(`inbox_claim returned the unknown verdict "${letter}"`);
    return verdict;
  });
}
