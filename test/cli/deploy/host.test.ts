import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { hasShellCheck } from '../../../scripts/install/shellcheck.mjs';
import { hostScript, slurmScript } from '../../../src/cli/deploy/host.ts';
import { ISLAND, islands } from './islands.ts';
import { asRank, home, started } from './started.ts';

const LINK = 'https://train.example.org:7420/join/run#fingerprint=a&invitation=b';
const invited = { HELIOTROPE_INVITATION: LINK };
const one = { ...ISLAND, nodes: 1 };

describe('a script for a host', () => {
  it('passes arbitrary arguments to the script unchanged', async () => {
    await fc.assert(
      fc.property(islands, (island) => {
        const { status, words } = started(['sh', '-c', hostScript({ ...island, nodes: 1 })], invited);
        const expected = [...(island.script === undefined ? [] : [island.script]), ...island.arguments];
        expect([status, words.slice(words.length - expected.length).map(asRank)]).toEqual([0, expected]);
      }),
      { numRuns: 40 },
    );
  });

  it('starts a rank for each GPU', () => {
    const { words } = started(['sh', '-c', hostScript(one)], invited);
    expect(words).toEqual(['--nnodes=1', '--nproc-per-node=2', '--max-restarts=5', '--standalone', 'train.py']);
  });

  it('starts the built-in loop without a script, on the CPU without GPUs', () => {
    const { name, words } = started(['sh', '-c', hostScript({ ...one, script: undefined, gpus: 0 })], invited);
    expect(words).toContain('--nproc-per-node=1');
    expect(words.slice(4)).toEqual([
      '-m',
      'heliotrope',
      'join',
      '--device',
      'cpu',
      '--name',
      name,
      '--reconnect-timeout',
      '600',
    ]);
  });

  it("keeps the island's name across restarts, and uses another on another machine", () => {
    const start = (HOME: string) => started(['sh', '-c', hostScript(one)], { ...invited, HOME }).name;
    const here = home();
    const first = start(here);
    expect(first).toMatch(/^attic-[0-9a-f]{4}$/);
    expect(start(here)).toBe(first);
    const others = Array.from({ length: 3 }, () => start(home()));
    expect(others.some((other) => other !== first)).toBe(true);
    expect(started(['sh', '-c', hostScript(one)], { ...invited, HELIOTROPE_NAME: 'west' }).name).toBe('west');
  });

  it('reads the invitation from the environment or a file, and exits without one', () => {
    const HOME = home();
    const start = () => started(['sh', '-c', hostScript(one)], { HOME });
    expect(start()).toMatchObject({
      status: 2,
      words: [],
      stderr: expect.stringContaining('heliotrope/attic/invitation'),
    });
    writeFileSync(path.join(HOME, '.local/state/heliotrope/attic/invitation'), `${LINK}\n`);
    expect(start()).toMatchObject({ status: 0, invitation: LINK });
  });
});

describe('a script for Slurm', () => {
  const run = (environment: Readonly<Record<string, string>> = {}) =>
    started(['bash', '-c', slurmScript(ISLAND)], { ...invited, ...environment });

  it('uses the first node for the rendezvous', () => {
    expect(run()).toMatchObject({
      status: 0,
      words: [
        '--nnodes=2',
        '--nproc-per-node=2',
        '--max-restarts=5',
        '--rdzv-backend=c10d',
        '--rdzv-id=attic',
        '--rdzv-endpoint=n17:20123',
        'train.py',
      ],
    });
  });

  it('passes arguments to the script unchanged', async () => {
    await fc.assert(
      fc.property(islands, (island) => {
        const { status, words } = started(['bash', '-c', slurmScript(island)], invited);
        const last = words.slice(words.length - island.arguments.length);
        expect([status, last.map(asRank)]).toEqual([0, island.arguments]);
      }),
      { numRuns: 20 },
    );
  });

  it('leaves the run before the time limit, and requeues the job unless the run has ended', () => {
    const queued = 'scontrol requeue 40123';
    expect(run({ TIME_IS_OVER: 'yes', STATUS: '1' }).words.at(-1)).toBe(queued);
    expect(run({ TIME_IS_OVER: 'yes', STATUS: '0' })).toMatchObject({
      status: 0,
      words: expect.not.arrayContaining([queued]),
    });
    expect(run({ STATUS: '1' })).toMatchObject({ status: 1, words: expect.not.arrayContaining([queued]) });
  });

  it("requests the island's resources with #SBATCH directives before the first command", () => {
    const lines = slurmScript({ ...ISLAND, memoryGiB: 64 }).split('\n');
    const asked = lines.slice(0, lines.indexOf('set -eu')).filter((line) => line.startsWith('#SBATCH'));
    expect(asked).toEqual([
      '#SBATCH --job-name=attic',
      '#SBATCH --nodes=2',
      '#SBATCH --ntasks-per-node=1',
      '#SBATCH --gpus-per-node=2',
      '#SBATCH --cpus-per-task=8',
      '#SBATCH --mem=64G',
      '#SBATCH --dependency=singleton',
      '#SBATCH --signal=B:USR1@60',
      '#SBATCH --requeue',
      '#SBATCH --open-mode=append',
    ]);
  });
});

describe.skipIf(!hasShellCheck())('ShellCheck', () => {
  it.each([
    ['a host', hostScript(one)],
    ['Slurm', slurmScript(ISLAND)],
    ['a full island on a host', hostScript({ ...one, script: undefined })],
    ['a full island on Slurm', slurmScript({ ...one, script: undefined })],
    ['Slurm, one node', slurmScript({ ...one, arguments: ["it's"] })],
  ])('finds nothing in the script for %s', (_, script) => {
    const { stdout } = spawnSync('shellcheck', ['-'], { input: script, encoding: 'utf8' });
    expect(stdout).toBe('');
  });
});
