import { readFileSync } from 'node:fs';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { hostScript, slurmScript } from '../../../src/cli/deploy/host.ts';
import type { DeployedIsland } from '../../../src/cli/deploy/island.ts';
import { pythonIslandReason } from '../../../src/cli/deploy/island-type.ts';
import { buildProgram } from '../../../src/cli/program.ts';
import { ROOT } from '../../e2e/command.ts';
import { ISLAND, words } from './islands.ts';
import { home, type Started, started } from './started.ts';

const BUILT_IN: DeployedIsland = { ...ISLAND, nodes: 1, script: undefined };
const JOIN = ['join', '--engine', 'pytorch'];

describe.each([
  ['a host', 'sh', hostScript],
  ['Slurm', 'bash', slurmScript],
])('the full island on %s', (_, shell, scriptOf) => {
  const run = (environment: Readonly<Record<string, string>>, more: Partial<DeployedIsland> = {}): Started =>
    started([shell, '-c', scriptOf({ ...BUILT_IN, ...more })], {
      HOME: home(),
      FULL: 'yes',
      HELIOTROPE_INVITATION: 'link',
      ...environment,
    });

  it('gets the invitation from the environment, and its arguments unchanged', async () => {
    await fc.assert(
      fc.property(words, (given) => {
        fc.pre(pythonIslandReason({ ...BUILT_IN, arguments: given }) === undefined);
        const expected = { status: 0, invitation: 'link', words: [...JOIN, '--device', 'dml', ...given] };
        expect(run({}, { arguments: given })).toMatchObject(expected);
      }),
      { numRuns: 10 },
    );
  });

  it('sees only as many GPUs as requested, among those that the scheduler assigned', () => {
    const SHOW = 'CUDA_VISIBLE_DEVICES';
    expect(run({ SHOW }).invitation).toBe('0,1');
    expect(run({ SHOW, CUDA_VISIBLE_DEVICES: '5,GPU-a,7' }).invitation).toBe('5,GPU-a');
  });

  it.each([
    ['1,137,0', 3, 0],
    ['1', 6, 1],
    ['1,4', 2, 4],
    ['2', 1, 2],
    ['3', 1, 3],
    ['130', 1, 130],
  ])('that exits with %s is started %i times, and the script exits with %i', (STATUSES, starts, status) => {
    const result = run({ STATUSES });
    expect([result.words.filter((word) => word === 'join').length, result.status]).toEqual([starts, status]);
  });

  it('gives way to the Python island on a machine without the PyTorch engine, unless it was requested', () => {
    expect(run({ FULL: '', STATUS: '1' })).toMatchObject({
      status: 1,
      words: expect.not.arrayContaining(['--engine']),
      stderr: expect.stringContaining('Starting the Python island, because'),
    });
    expect(run({ FULL: '' }, { type: 'full' }).words.slice(0, 3)).toEqual(JOIN);
  });

  if (scriptOf === hostScript)
    it.each(['INT', 'TERM', 'HUP'])('leaves the run when the script gets SIG%s', (STOP) => {
      const { status, words } = run({ STOP });
      expect([status, words.at(-1)]).toEqual([130, 'left']);
    });
  else
    it('is requeued at the time limit', () => {
      expect(run({ TIME_IS_OVER: 'yes', STATUSES: '130' }).words.at(-1)).toBe('scontrol requeue 40123');
    });
});

describe("the image's entry point", () => {
  const ENTRY_POINT = path.join(ROOT, 'deploy/island-entrypoint.sh');
  const run = (given: readonly string[], environment: Readonly<Record<string, string>> = {}): Started =>
    started(['sh', ENTRY_POINT, ...given], { HELIOTROPE_STATE: home(), HELIOTROPE_NAME: 'attic', ...environment });

  it('starts the Python island for exactly those of its options that the full island lacks, as `deploy` does', () => {
    const source = readFileSync(path.join(ROOT, 'python/src/heliotrope/cli.py'), 'utf8');
    const options = [...source.matchAll(/join\.add_argument\(\s*"(--[a-z-]+)"/g)].map(([, name]) => name!);
    const join = buildProgram(() => {}).commands.find((command) => command.name() === 'join')!;
    expect(options).toEqual(expect.arrayContaining(['--exact', '--name']));
    for (const option of options) {
      const isShared = join.options.some(({ long }) => long === option);
      const byImage = run(['join', option]).words.includes('--engine');
      const byDeploy = pythonIslandReason({ ...BUILT_IN, arguments: [option] }) === undefined;
      expect([option, byImage, byDeploy]).toEqual([option, isShared, isShared]);
    }
    expect(run(['join', '--device', 'xpu']).words).toEqual(['join', '--device', 'xpu']);
    expect(run(['join', '--device', 'cuda']).words).toEqual([...JOIN, '--device', 'cuda']);
  });

  it("gives each pod on a shared volume its own key, and a named island the volume's key", () => {
    const shared = { HELIOTROPE_STATE: home(), HELIOTROPE_NAME: '', SHOW: 'HELIOTROPE_KEY_FILE' };
    const keyOf = (HOSTNAME: string, ...given: string[]) => run(['join', ...given], { ...shared, HOSTNAME }).invitation;
    expect(keyOf('islands-0')).not.toBe(keyOf('islands-1'));
    expect(keyOf('0123abcd', '--name', 'attic')).toBe('');
  });

  it('passes other commands to Heliotrope', () => {
    expect(run(['doctor']).words).toEqual(['doctor']);
  });
});

// test/real/dockerfile.test.ts runs that stage.
it("the island's image builds Heliotrope as the coordinator's image does", () => {
  const [coordinator, island] = ['Dockerfile', 'Dockerfile.torch'].map((name) =>
    readFileSync(path.join(ROOT, 'deploy', name), 'utf8'),
  );
  expect(island).toContain(/^FROM .* AS build\n.*?(?=\nFROM )/ms.exec(coordinator!)![0]);
});
