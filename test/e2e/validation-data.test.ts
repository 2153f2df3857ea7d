import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { writeTinyBase } from '../host/new-run/fixtures.ts';
import { run, scratch, trainInOneProcess } from './command.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const base = writeTinyBase(path.join(folder, 'base'));
const write = (name: string, text: string): void => writeFileSync(path.join(folder, name), text);
const records = (count: number, completion: string): string =>
  Array.from({ length: count }, (_, i) => `${JSON.stringify({ prompt: `Day ${i}:`, completion })}\n`).join('');
write('train.jsonl', records(80, ' the sun'));
write('valid.jsonl', records(12, ' the rain came'));

async function train(name: string, more: object) {
  write(
    `${name}.yaml`,
    JSON.stringify({ model: base, islands: 1, stop: { epochs: 1 }, sample: { tokens: 1 }, ...more }),
  );
  const { status, stderr } = await trainInOneProcess(`${name}.yaml`, folder);
  expect(status, stderr).toBe(0);
  return JSON.parse(readFileSync(path.join(folder, 'runs', name, 'summary.json'), 'utf8'));
}
const lossOf = async (...args: string[]): Promise<number> =>
  JSON.parse((await run(['eval', ...args, '--json'], folder)).stdout).loss;

describe('validation data', () => {
  it('trains on all of data.paths, and reports the loss on all of data.validation', async () => {
    const summary = await train('file', { data: { paths: 'train.jsonl', validation: 'valid.jsonl' } });
    expect(summary.steps).toBe(10);
    const onFile = await lossOf('file', '--data', 'valid.jsonl');
    expect(summary.validationLoss.after).toBeCloseTo(onFile, 3);
    expect(await lossOf('file')).toBeCloseTo(onFile, 3);
  });

  it('trains on every record with validationFraction 0, and has no loss to report', async () => {
    const summary = await train('off', { data: { paths: 'train.jsonl', validationFraction: 0 } });
    expect(summary).toMatchObject({ status: 'finished', steps: 10, validationLoss: { after: null } });
    expect((await run(['eval', 'off'], folder)).stderr).toContain('data.validationFraction is 0');
  });

  it('trains on every row of a table with validationFraction 0', async () => {
    write('a.csv', `x,y\n${Array.from({ length: 80 }, (_, i) => `${(7 * i) % 83},${'ab'[i % 2]}\n`).join('')}`);
    const data = { table: 'a.csv', target: 'y', validationFraction: 0 };
    expect(await train('table', { model: undefined, data, batchSize: 8 })).toMatchObject({
      steps: 10,
      validationLoss: { after: null },
    });
  });
});
