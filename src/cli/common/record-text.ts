import type { RecordPreview } from '../../coordinator/run/views/record-preview.ts';
import { count, integer } from '../../util/format.ts';

const WIDTH = 88;
/** Longer segments and sequences are shown without their middle. */
const MAX_LINES = { segment: 12, sequence: 60 } as const;
const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t', '\\': '\\\\' };

/** Escapes what a terminal would hide or obey. */
const escaped = (text: string): string =>
  text.replace(/[\\\p{C}\p{Zl}\p{Zp}]/gu, (each) => ESCAPES[each] ?? `\\u{${each.codePointAt(0)!.toString(16)}}`);

/** A record with its loss mask. Each line starts with the role of its tokens, so that no color is needed. */
export function recordLines({ source, kind, sequences }: RecordPreview): readonly string[] {
  const names =
    kind === 'pair' ? ['chosen', 'rejected'] : sequences.length > 1 ? ['first answer', 'second answer'] : [];
  const lines = sequences.flatMap(({ segments, tokens, trainedTokens, hasMore }, i) => {
    const shown = segments.flatMap(({ role, text }) =>
      withoutMiddle(wrapped(text), MAX_LINES.segment).map((line) => `${role.padEnd(10)}| ${line}`),
    );
    const size = `${hasMore ? 'the first ' : ''}${count(tokens, 'token')}, ${integer(trainedTokens)} in the loss`;
    return [`${names[i] === undefined ? '' : `${names[i]}: `}${size}`, ...withoutMiddle(shown, MAX_LINES.sequence)];
  });
  return [escaped(source), ...lines];
}

const wrapped = (text: string): readonly string[] =>
  text.split(/(?<=\n)/).flatMap((line) => (line.match(new RegExp(`.{1,${WIDTH}}`, 'gsu')) ?? []).map(escaped));

const withoutMiddle = (lines: readonly string[], max: number): readonly string[] =>
  lines.length <= max + 1
    ? lines
    : [...lines.slice(0, max / 2), `[${count(lines.length - max, 'line')} not shown]`, ...lines.slice(-max / 2)];
