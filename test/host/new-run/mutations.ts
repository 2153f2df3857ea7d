import type { Random } from '../../../src/util/random.ts';

/** Text that means something to one of the formats. */
const TOKENS = [
  ...['{', '}', '[', ']', ',', ':', ': ', '- ', '? ', '\n', '\r', '\t', '  ', '"', "'", '\\', '#', '|', '>', ';', '='],
  ...['&a ', '*a', '<<: ', '!!binary ', '!!set ', '!!timestamp ', '---\n', '%YAML 1.1\n---\n', '```\n', '~', 'null'],
  ...['true', '-1', '0', '1e999', '.nan', '9007199254740993', '1,5', '25%', '[]', '{}', '""', '[[]]', '[null]'],
  ...['__proto__', 'constructor', 'toString', '\0', '\ufeff', '\u00a0', '\u2028', '\ud800', '𝒳', 'Total'],
  ...['<', '/>', '<!--', '&#0;', '&amp;', 'r="ZZZZ9"', 'r="9e9"', 't="s"', 's="9"', '{{', '}}', '{%', '%}', '--'],
];

/** Makes up to four edits. Most replace a whole word, so that the result often passes the syntax check. */
export function mutated(text: string, random: Random): string {
  const pick = <T>(all: readonly T[]): T => all[random.integer(all.length)]!;
  let parts: string[] = text.match(/"[\w .]*"|[\w.]+|[^\w.]/g) ?? [];
  for (let edits = 1 + random.integer(4); edits > 0; edits--) {
    const words = parts.flatMap((part, i) => (/\w/.test(part) ? [i] : []));
    const [word, at, length] = [pick(words) ?? 0, random.integer(parts.length + 1), 1 + random.integer(12)];
    parts = pick([
      () => parts.toSpliced(word, 1, pick(TOKENS)),
      () => parts.toSpliced(word, 1, JSON.stringify(pick(TOKENS))),
      () => parts.toSpliced(word, 1, parts[pick(words) ?? 0] ?? ''),
      () => parts.toSpliced(at, 0, pick(TOKENS)),
      () => parts.toSpliced(at, length),
      () =>
        parts.toSpliced(
          at,
          0,
          parts
            .slice(at, at + length)
            .join('')
            .repeat(pick([1, 1, 2, 300])),
        ),
    ])();
  }
  return parts.join('');
}

export function withDamagedBytes(bytes: Uint8Array, random: Random): Uint8Array {
  const damaged = Uint8Array.from(bytes);
  for (let edits = 1 + random.integer(3); edits > 0; edits--)
    damaged[random.integer(bytes.length)] = random.integer(256);
  return damaged;
}
