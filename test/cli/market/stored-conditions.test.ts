import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { Command } from 'commander';
import { expect, it } from 'vitest';
import { withConditions } from '../../../src/cli/common/arguments.ts';
import { storeConditions, withStoredConditions } from '../../../src/cli/market/stored-conditions.ts';
import { scratch } from '../../coordinator/run-folder/energy-records.ts';

const TYPED = [
  '--max-carbon 0 --max-price 0.5 --prefer price --min-speed 100 --min-uplink 0.8Mbit/s --min-reliability 0.8',
  '--gpu rtx4090 --gpu amd --min-gpu-memory 24 --region eu --attribute tier=lab --signed-by KEY --hours 22:00-06:00',
].flatMap((line) => line.split(' '));

it('a resumed run keeps every requirement that an order accepts, but not its budget', () => {
  const [folder, command] = [scratch(), withConditions(new Command())];
  expect(command.options.map(({ long }) => long).filter((long) => !TYPED.includes(long!))).toEqual(['--sdl']);
  const conditions = { ...command.parse(TYPED, { from: 'user' }).opts(), machines: { islands: 2, memoryGB: 16 } };
  const first = { ...conditions, budget: '20' };
  storeConditions(folder, first);
  expect(withStoredConditions(folder, {}, () => {})).toEqual(conditions);
});

it('an option replaces a stored requirement, and the others are reported', () => {
  const [folder, said] = [scratch(), [] as string[]];
  storeConditions(folder, { maxCarbon: 50, region: ['eu'] });
  const options = withStoredConditions(folder, { maxCarbon: 0 }, (text) => said.push(text));
  expect([options, said]).toEqual([{ maxCarbon: 0, region: ['eu'] }, [expect.stringMatching(/order\.json: region$/)]]);
});

it('resumes a run of an earlier release, and refuses a damaged file', () => {
  const folder = scratch();
  expect(withStoredConditions(folder, { maxCarbon: 9 }, expect.unreachable)).toEqual({ maxCarbon: 9 });
  writeFileSync(path.join(folder, 'order.json'), '{"maxCarbon":"low"}');
  expect(() => withStoredConditions(folder, {}, () => {})).toThrow(/maxCarbon is missing or invalid/);
});
