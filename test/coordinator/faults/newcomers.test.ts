import { describe, expect, it } from 'vitest';
import { requireRunData } from '../../../src/coordinator/server/run-data.ts';
import { CAPABILITIES } from '../../../src/exchange/protocol/versions.ts';
import type { Volunteer } from './fleets.ts';
import { setupOf } from './run-files.ts';
import { between, faulty, mergedIn, PRIVATE, PUBLIC, recordsOf, run, sound } from './scenarios.ts';

const HANGS = { hangs: true } as const;

const mergeSeconds = async (file: Parameters<typeof run>[0], volunteers: readonly Volunteer[], untilS: number) =>
  recordsOf(await run(file, volunteers, { untilS }), 'merge').map(({ second }) => second);

describe('a hung island', () => {
  it.each([10, 300])('that is first in a public run does not delay one that comes after %i s', async (fromS) => {
    const ada = sound('ada', between(fromS));
    const [hung, alone] = [
      await mergeSeconds(PUBLIC, [faulty(HANGS), ada], fromS + 20),
      await mergeSeconds(PUBLIC, [ada], fromS + 20),
    ];
    expect(hung[2]).toBeLessThanOrEqual(alone[2]! + 5);
  });

  it.each([
    ['a public run by seconds', PUBLIC, [0, 10]],
    ['a private run that was planned for it by one timeout', PRIVATE, [30, 40]],
  ] as const)('among the first delays %s', async (_, file, [minS, maxS]) => {
    const others = [sound('ada'), sound('ben')];
    const [[hungS], [soundS]] = [
      await mergeSeconds(file, [...others, faulty(HANGS)], 130),
      await mergeSeconds(file, others, 10),
    ];
    expect([hungS! - soundS! >= minS, hungS! - soundS! < maxS]).toEqual([true, true]);
  });

  it('is awaited again once it finishes its steps', async () => {
    const late = faulty(HANGS, { ...between(5), stepsPerS: 20, faultyS: [0, 20] });
    expect(mergedIn(await run(PUBLIC, [sound('ada'), sound('ben'), late], { untilS: 30 }), 26)).toContain('faulty');
  });
});

it.each([
  ['hung', { fault: HANGS }],
  ['very slow', { stepsPerS: 0.05 }],
])('a %s newcomer delays no merge by more than a moment', async (_, kind) => {
  const longestS = async (more: readonly Volunteer[]) => {
    const seconds = await mergeSeconds(PUBLIC, [sound('ada'), sound('ben'), ...more], 50);
    return Math.max(...seconds.slice(1).map((second, i) => second - seconds[i]!));
  };
  expect(await longestS([sound('late', { ...between(5), ...kind })])).toBeLessThanOrEqual((await longestS([])) + 1);
});

it('refuses an island with files of its own only where the run file says so', async () => {
  const hello = { capabilities: [...CAPABILITIES] };
  const withData = { capabilities: CAPABILITIES.filter((name) => name !== 'ranges') };
  const runWith = async (allowLocalData: boolean) =>
    (await setupOf({ ...PUBLIC, islands: 1, keys: { publish: { page: { allowLocalData } } } })).settings;
  const [refusing, allowing] = [await runWith(false), await runWith(true)];
  requireRunData(refusing, hello);
  requireRunData(allowing, withData);
  expect(() => requireRunData(refusing, withData)).toThrow(/publish\.page\.allowLocalData/);
});
