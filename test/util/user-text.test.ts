import { parse } from 'csv-parse/sync';
import { describe, expect, it } from 'vitest';
import { csvRow } from '../../src/util/csv.ts';
import { markdownCode, markdownText } from '../../src/util/markdown.ts';

describe('CSV', () => {
  /** The characters are those of OWASP's page "CSV Injection"; csv-parse reads the row back. */
  it.each(['=1+1', '+1', '-1+2', '@SUM(A1)', '\t=1', '\r=1', '\n=1', ' =1', '＝1', '=HYPERLINK("a","b")'])(
    'text %j is escaped so that it is not a formula',
    (text) => expect(parse(`${csvRow([text, 'next'])}\n`, { record_delimiter: '\n' })).toEqual([[`'${text}`, 'next']]),
  );

  it('keeps numbers, empty cells and ordinary text', () => {
    expect(csvRow([-1.5, 2e-7, null, undefined, 'island-1', 'a,"b"', 'a;b'])).toBe(
      '-1.5,2e-7,,,island-1,"a,""b""","a;b"',
    );
  });
});

/** Expected values follow CommonMark 0.31, sections 2.4 (backslash escapes) and 6.1 (code spans). */
describe('Markdown', () => {
  it.each([
    ['a.txt', '`a.txt`'],
    ['a`b.txt', '``a`b.txt``'],
    ['`a``', '``` `a`` ```'],
    ['a\n\n# <b>', '`a  # <b>`'],
  ])('a code span holds %j', (text, expected) => expect(markdownCode(text)).toBe(expected));

  it('text starts no markup, and ordinary names are unchanged', () => {
    expect(markdownText('<img> [a](b) *c* _d_ `e` f|g\n')).toBe('\\<img\\> \\[a\\](b) \\*c\\* \\_d\\_ \\`e\\` f\\|g ');
    expect(markdownText('my_run-2.1')).toBe('my_run-2.1');
  });
});
