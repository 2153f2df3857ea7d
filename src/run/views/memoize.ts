import { within } from '../../coordinator/store/retry.ts';

/** An answer that is good for a while: many pages ask the same, and each costs a look into the store. */

interface Remembered {
  readonly untilMs: number;
  readonly value: Promise<unknown>;
}

const known = new WeakMap<object, Map<string, Remembered>>();
/** Different questions about one thing. */
const MOST = 64;

/** @param about it is forgotten with this */
export function remembered<T>(about: object, question: string, forMs: number, make: () => Promise<T>): Promise<T> {
  const answers = known.get(about) ?? new Map<string, Remembered>();
  known.set(about, answers);
  const before = answers.get(question);
  if (before !== undefined && before.untilMs > performance.now()) return before.value as Promise<T>;
  answers.delete(question);
  if (answers.size >= MOST) answers.delete(answers.keys().next().value!);
  const value = make();
  answers.set(question, { untilMs: performance.now() + forMs, value });
  // What failed is tried anew.
  value.catch(() => answers.delete(question));
  return value;
}

/** A person waits for a list. */
const SOON_MS = 1_000;
const last = new WeakMap<object, Map<string, unknown>>();

/**
 * The same of a store that may be away: what it does not answer soon is as it was when it last answered.
 *
 * @param never where it has not answered yet
 */
export async function lastKnown<T>(
  about: object,
  question: string,
  forMs: number,
  never: T,
  make: () => Promise<T>,
): Promise<T> {
  const answers = last.get(about) ?? new Map<string, unknown>();
  last.set(about, answers);
  const asked = remembered(about, question, forMs, async () => {
    const answer = await make();
    answers.set(question, answer);
    return answer;
  });
  // What is wrong with the store its own users say.
  return within(asked, SOON_MS).catch(() => (answers.has(question) ? (answers.get(question) as T) : never));
}
