/** The result of `work`, or undefined if it throws. */
export function orUndefined<T>(work: () => T): T | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}

/** The parsed value, or undefined if the text is not JSON. */
export const tryParseJson = (text: string): unknown => orUndefined(() => JSON.parse(text));
