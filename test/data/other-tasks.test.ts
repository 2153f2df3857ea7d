import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { openUnknownTable, usualTargetOf } from '../../src/data/labeled/columns.ts';
import { refuseOtherTasks } from '../../src/data/labeled/other-tasks.ts';
import { scratch } from '../e2e/command.ts';

async function check(record: object): Promise<void> {
  const file = path.join(scratch(), 'a.jsonl');
  writeFileSync(file, `${JSON.stringify(record)}\n`.repeat(3));
  const [part] = await openUnknownTable([file], []);
  refuseOtherTasks(part!, usualTargetOf(part!));
}

it.each([
  [{ tokens: ['we', 'saw', 'Ada'], ner_tags: [0, 0, 1] }, 'token classification'],
  [{ text: 'we saw Ada', labels: ['O', 'O', 'B-PER'] }, 'token classification'],
  [{ anchor: 'How do I reset it?', positive: 'Hold the button.' }, 'embedding models'],
])('refuses %j by its task', (record, task) => expect(check(record)).rejects.toThrow(task));

it.each([
  { text: 'sports and politics', labels: ['sports', 'politics', 'news'] },
  { review: 'It works well.', positive: 1 },
  { text: 'A hotel', positive: 'The rooms are large.', label: 'good' },
])('accepts the labels of a classifier: %j', (record) => expect(check(record)).resolves.toBeUndefined());
