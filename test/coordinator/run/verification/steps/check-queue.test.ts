import { mkdirSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, vi } from 'vitest';
import { AnswerParts } from '../../../../../src/coordinator/run/verification/steps/answer-parts.ts';
import { CheckFiles } from '../../../../../src/coordinator/run/verification/steps/check-files.ts';
import { CheckQueue } from '../../../../../src/coordinator/run/verification/steps/check-queue.ts';
import { ANSWER_PART_BYTES } from '../../../../../src/exchange/protocol/step-checks.ts';

it('groups the checks of one island, drops from the busiest, and skips a check that the host cannot run', async () => {
  const [verdicts, said]: [string[], string[]] = [[], []];
  const queue = new CheckQueue({
    async check({ id }) {
      if (id === 'b2') throw new Error('no PyTorch');
      return { outcome: 'passed' };
    },
    onVerdict: async ({ id }, verdict) => void verdicts.push(verdict === 'skipped' ? `${id} skipped` : id),
    rest: async () => {},
    say: (sentence) => said.push(sentence),
  });
  for (const id of ['a1', 'b1', 'a2', 'b2', 'b3']) queue.add({ key: id[0]!, id });
  expect(queue.dropOne(0.99)).toEqual({ key: 'b', id: 'b3' });
  await vi.waitFor(() => expect(queue.length).toBe(0));
  expect(verdicts).toEqual(['a1', 'a2', 'b1', 'b2 skipped']);
  expect(said).toEqual([expect.stringMatching(/cannot run: no PyTorch/)]);
  await queue.close();
});

it('gives up at the third check in a row that the host cannot run', async () => {
  const [done, unable]: [string[], string[]] = [[], []];
  const queue = new CheckQueue({
    check: async ({ id }) => (id === 'ok' ? { outcome: 'passed' } : Promise.reject(new Error(id))),
    onVerdict: async ({ id }) => void done.push(id),
    rest: async () => {},
    say: () => {},
    onUnable: (why) => unable.push(why),
  });
  for (const id of ['a', 'b', 'ok', 'c', 'd', 'e']) queue.add({ key: 'k', id });
  await vi.waitFor(() => expect(done).toHaveLength(6));
  expect(unable).toEqual(['e']);
  await queue.close();
});

it('assembles an answer from parts in any order, and ignores repeated and misfit ones', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-answers-'));
  mkdirSync(path.join(folder, 'checks'));
  const files = new CheckFiles(folder);
  const parts = new AnswerParts(files, 'key');
  const answer = Buffer.concat([Buffer.alloc(ANSWER_PART_BYTES, 1), Buffer.from([2, 3])]);
  const add = (index: number, payload: Uint8Array) =>
    parts.add({ kind: 'answer', id: 'x', index, bytes: answer.length }, payload);
  for (const payload of [Uint8Array.of(9), answer.subarray(-2), Uint8Array.of(9, 9)])
    expect(await add(1, payload)).toBeUndefined();
  expect(await add(0, answer.subarray(0, -2))).toBe(true);
  expect(answer.equals(await files.readAnswer({ key: 'key', id: 'x' }))).toBe(true);
});
