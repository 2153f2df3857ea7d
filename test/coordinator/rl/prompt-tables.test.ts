import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { type PromptOptions, readPrompts } from '../../../src/coordinator/rl/prompts.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-prompt-tables-'));
afterAll(() => rmSync(folder, { recursive: true }));

async function read(text: string, fields: object = {}, options: PromptOptions = {}) {
  const file = path.join(folder, 'p.csv');
  writeFileSync(file, text);
  const notices: string[] = [];
  const settings = { reward: { kind: 'numeric' }, ...fields } as Parameters<typeof readPrompts>[1];
  const prompts = await readPrompts([file], settings, { ...options, onNotice: (notice) => notices.push(notice) });
  return { rows: prompts.map(({ content, answer }) => `${content},${answer}`), notices };
}

const ROWS = ['1 + 1,2', '1 + 2,3', 'What is the total?,5'];
const BODY = ROWS.join('\n');

it.each([
  ['totals', `question,answer\n${BODY}\nTotal,10`, /p\.csv:5, a row of totals/],
  ['a subtotal', `question,answer\n${ROWS[0]}\n${ROWS[1]}\nSubtotal,5\n${ROWS[2]!}\nSubtotal,5`, /a row of totals/],
  ['units', `question,answer\n,[kg]\n${BODY}`, /p\.csv:2, a row of units/],
  ['a repeated header', `question,answer\n${ROWS[0]}\nquestion,answer\n${ROWS[1]}\n${ROWS[2]}`, /repetition/],
  ['a title with a comma', `Homework, week 3\n\nquestion,answer,level\n${BODY.replace(/$/gm, ',1')}`, /skipped 1 line/],
  ['a row of group names', `Details,Values\nquestion,answer\n${BODY}`, /skipped 1 line/],
])('skips and reports %s', async (_, text, notice) => {
  const { rows, notices } = await read(text);
  expect(rows).toEqual(ROWS);
  expect(notices[0]).toMatch(notice);
});

it('finds a header by the columns that the run file names', async () => {
  const { rows } = await read(`Export\nAufgabe;Zahl\n${BODY.replaceAll(',', ';')}`, {
    promptField: 'Aufgabe',
    answerField: 'Zahl',
  });
  expect(rows).toEqual(ROWS);
});

it('keeps a prompt that asks for a total, even if the answers above add up to it', async () => {
  expect(await read(`question,answer\n${BODY}`)).toEqual({ rows: ROWS, notices: [] });
});

it('keeps a row of totals in a run that began with it', async () => {
  expect((await read(`question,answer\n${BODY}\nTotal,10`, {}, { keepsTotals: true })).rows).toEqual([
    ...ROWS,
    'Total,10',
  ]);
});

it('reads CRLF in a quoted cell as LF', async () => {
  expect((await read('question,answer\r\n"1 +\r\n1",2\r\n')).rows).toEqual(['1 +\n1,2']);
});
