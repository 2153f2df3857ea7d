import { execFile, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { mayMount } from '../may-mount.ts';
import type { Fault } from './two-runs.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-host-'));
afterAll(() => {
  // A killed process leaves the mount behind.
  spawnSync('umount', ['-l', path.join(folder, 'runs/victim')]);
  rmSync(folder, { recursive: true, force: true });
});

interface Outcome {
  readonly state: string;
  readonly standing: { readonly next: { readonly what: string }; readonly fix: string };
  readonly witnessLost: readonly string[];
  readonly victimHeard: readonly string[];
}

const PROGRAM = path.join(import.meta.dirname, 'two-runs.ts');

describe('of two runs on one host, one', () => {
  const faults: Fault[] = ['pause', 'uncaught error', 'state machine throws', 'store gone'];
  let outcomes: Readonly<Record<Fault, Outcome>>;
  beforeAll(async () => {
    if (mayMount()) faults.push('full disk');
    const limit = { timeout: 580_000, killSignal: 'SIGKILL' } as const;
    outcomes = JSON.parse((await promisify(execFile)(process.execPath, [PROGRAM, folder, ...faults], limit)).stdout);
  });

  it.for<[string, Fault, RegExp, RegExp]>([
    ['fills its disk', 'full disk', /No space left/, /Free some space/],
    ['loses its store', 'store gone', /Could not (write|delete) .*victim.blobs/, /Fix the cause/],
    ['has a state machine that throws', 'state machine throws', /unexpected error \(TypeError/, /runs resume victim/],
    [
      'has a bug in a callback',
      'uncaught error',
      /unexpected error \(Error: a bug in a callback/,
      /runs resume victim/,
    ],
    ['is paused', 'pause', /The islands are waiting/, /runs resume victim/],
  ])(
    '%s: it reports the cause and can be resumed, while the other keeps training',
    ([, fault, what, fix], { skip }) => {
      skip(!faults.includes(fault));
      const outcome = outcomes[fault];
      expect(outcome).toMatchObject({ state: fault === 'pause' ? 'suspended' : 'failed', witnessLost: [] });
      expect(outcome.standing.next.what).toMatch(what);
      expect(outcome.standing.fix).toMatch(fix);
      expect(outcome.victimHeard).toContain('reconnected');
    },
  );
});
