/** SQLite's primary result codes (sqlite.org/rescode.html). */
const RESULT_CODES = { 5: 'busy', 8: 'read-only', 11: 'corrupt', 26: 'not-a-database' } as const;

type SqliteCode = (typeof RESULT_CODES)[keyof typeof RESULT_CODES];

/** The result code of an error of `node:sqlite`, or of the one that caused `error`. */
export function sqliteCode(error: unknown): SqliteCode | undefined {
  if (typeof error !== 'object' || error === null) return undefined;
  const { errcode, cause } = error as { readonly errcode?: unknown; readonly cause?: unknown };
  // An extended code has the primary one in its low byte.
  return typeof errcode === 'number' ? RESULT_CODES[(errcode & 0xff) as keyof typeof RESULT_CODES] : sqliteCode(cause);
}
