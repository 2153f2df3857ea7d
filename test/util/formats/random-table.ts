import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';

/** Random tables, and a writer of the dialects in which programs and people save them. It shares no code with the reader. */

export interface RandomRow {
  /** In hundredths. */
  readonly amount: number | null;
  /** Days since 1970. */
  readonly day: number;
  readonly note: string;
}

// Accented letters are mixed with ASCII letters, as in Western languages. Long runs of them would look like another
// alphabet.
const note = fc
  .string({ unit: fc.constantFrom(...'abcXYZ ,;|\t"\n', 'ét', 'ößt', '€5'), maxLength: 12 })
  // A letter at both ends keeps the text from being trimmed, or taken for a number or a missing value.
  .map((text) => `q${text}z`);

export const randomRows = fc.array(
  fc.record({
    amount: fc.option(fc.integer({ min: -999_999_999, max: 999_999_999 })),
    day: fc.integer({ min: -20_000, max: 30_000 }),
    note,
  }),
  { minLength: 1, maxLength: 25 },
);

export const randomDialect = fc.record({
  separator: fc.constantFrom(',', ';', '\t', '|'),
  locale: fc.constantFrom('en-US', 'de-DE', 'fr-FR', 'de-CH', 'en-IN', 'sv-SE'),
  useGrouping: fc.boolean(),
  currency: fc.boolean(),
  date: fc.constantFrom('iso', 'de-DE', 'en-GB', 'en-US', 'long'),
  missing: fc.constantFrom('', 'NA', '?', '#N/A', 'null', '-'),
  quoteAll: fc.boolean(),
  lineEnds: fc.array(fc.constantFrom('\n', '\r\n', '\r'), { minLength: 1, maxLength: 2 }),
  above: fc.constantFrom('nothing', 'title', 'sep', 'type', 'blank'),
  emptyEdges: fc.boolean(),
  encoding: fc.constantFrom('utf-8', 'utf-16le', 'utf-16be', 'windows-1252'),
  byteOrderMark: fc.boolean(),
  gzip: fc.boolean(),
});
type Dialect = typeof randomDialect extends fc.Arbitrary<infer T> ? T : never;

/** Numbers and dates are formatted by ICU, through Intl. */
export function writeTable(rows: readonly RandomRow[], dialect: Dialect): Uint8Array {
  const { separator, useGrouping, lineEnds } = dialect;
  const style = dialect.currency ? ({ style: 'currency', currency: 'EUR' } as const) : { minimumFractionDigits: 2 };
  const numbers = new Intl.NumberFormat(dialect.locale, { useGrouping, ...style });
  const dates = new Intl.DateTimeFormat(['iso', 'long'].includes(dialect.date) ? 'en-US' : dialect.date, {
    timeZone: 'UTC',
    ...(dialect.date === 'long' ? { dateStyle: 'long' } : {}),
  });
  const dateOf = (day: number): string =>
    dialect.date === 'iso' ? new Date(day * 86_400_000).toISOString().slice(0, 10) : dates.format(day * 86_400_000);
  const quote = (cell: string): string =>
    dialect.quoteAll || cell.includes(separator) || /["\n]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell;
  const line = (cells: readonly string[]): string =>
    [...cells, ...(dialect.emptyEdges ? [''] : [])].map(quote).join(separator);
  const above = {
    nothing: [],
    title: [line(['Ward 3 export', '', '']), line(['', '', ''])],
    sep: [`sep=${separator}`],
    type: ['#TYPE System.Management.Automation.PSCustomObject'],
    blank: ['', ''],
  }[dialect.above];
  const lines = [
    ...above,
    line(['amount', 'day', 'note']),
    ...rows.map(({ amount, day, note }) =>
      line([amount === null ? dialect.missing : numbers.format(amount / 100), dateOf(day), note]),
    ),
    ...(dialect.emptyEdges ? [line(['', '', ''])] : []),
  ];
  const bytes = encode(lines.map((text, i) => text + lineEnds[i % lineEnds.length]).join(''), dialect);
  return dialect.gzip ? gzipSync(bytes) : bytes;
}

function encode(text: string, { encoding, byteOrderMark }: Dialect): Buffer {
  if (encoding === 'windows-1252') {
    const bytes: Readonly<Record<string, string>> = { '€': '\x80', '’': '\x92', '\u202f': '\xa0', '−': '-' };
    return Buffer.from([...text].map((character) => bytes[character] ?? character).join(''), 'latin1');
  }
  const bytes = Buffer.from(byteOrderMark ? `\ufeff${text}` : text, encoding === 'utf-8' ? 'utf8' : 'utf16le');
  return encoding === 'utf-16be' ? bytes.swap16() : bytes;
}
