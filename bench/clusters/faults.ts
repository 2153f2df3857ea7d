import { type ChildProcess, spawn } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { orUndefined } from '../../src/util/attempt.ts';
import { OUTER, replay, SLICE_ELEMENTS } from '../../test/shared/replay.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { Section } from '../common/sections.ts';
import { Deployment, withStores } from './deployment.ts';

const [ISLANDS, WORKERS] = [2, 2];
const ELEMENTS = 2.5 * SLICE_ELEMENTS;
/** Repeated until all kills are done. */
const VICTIMS = [
  'worker',
  'rank',
  'worker',
  'worker',
  'coordinator',
  'worker',
  'rank',
  'worker',
  'rank',
  'worker',
] as const;
/** A kill follows a merge by a random time below this, so that it hits every phase of the next merges. */
const MAX_DELAY_MS = 400;
const STALL_MS = 120_000;

/** Kills workers, ranks of Python islands and the coordinator, and compares the saved model with a replay. */
export const faults: Section = {
  id: 'faults',
  async figures({ short }) {
    const python = findPyTorch();
    if (python === undefined) throw new Error('The section needs PyTorch. Install it: npm run pytorch');
    const kills = short ? 10 : 100;
    const job = {
      ...{
        model: { architecture: 'external' },
        islands: ISLANDS,
        stop: { steps: 1e6 },
        checkpoints: { everyMerges: 3 },
      },
      outer: OUTER,
    };
    const { merges, wrongMerges, wrongSlices, maxError } = await withStores((stores) =>
      Deployment.with({ job, workers: { count: WORKERS, spares: 1, stores } }, async (deployment) => {
        await injectFaults(deployment, python, kills);
        return replay(deployment.runFolder, ISLANDS, deployment.records);
      }),
    );
    const value = wrongMerges + wrongSlices;
    const note = `${kills} kills: 60 % workers, 30 % ranks, 10 % the coordinator; ${merges} merges`;
    return [
      { id: 'clusters.faults', value, unit: 'wrong merges or slices', target: '0', met: value === 0, note },
      {
        ...{ id: 'clusters.faults.max-error', value: maxError, unit: 'merges', target: null, met: null },
        note: 'largest difference between the saved model and the replay; int4 rounding remains',
      },
    ];
  },
};

async function injectFaults(deployment: Deployment, python: string, kills: number): Promise<void> {
  const link = await deployment.invitation;
  const islands = Array.from({ length: ISLANDS }, (_, index) => new Island(python, link, index, deployment.folder));
  const pick = <T>(all: readonly T[]): T => all[Math.floor(Math.random() * all.length)]!;
  /** Waits for a merge of all islands that no earlier fault can have decided. */
  const recovered = async (): Promise<void> => {
    const [from, untilMs] = [deployment.records.length, performance.now() + STALL_MS];
    const isWhole = (): boolean =>
      deployment.records.slice(from).some((each) => each.kind === 'merge' && each.contributions.length === ISLANDS);
    while (!isWhole()) {
      if (performance.now() > untilMs) throw new Error(`no merge:\n${islands.map(({ log }) => log).join('\n')}`);
      await Promise.race([deployment.result, sleep(20)]);
    }
  };
  try {
    for (let kill = 0; kill < kills; kill++) {
      await recovered();
      await sleep(MAX_DELAY_MS * Math.random());
      const victim = VICTIMS[kill % VICTIMS.length]!;
      if (victim === 'rank') process.kill(pick(pick(islands).ranks), 'SIGKILL');
      else (victim === 'coordinator' ? deployment.host : pick(deployment.activeWorkers)).kill('SIGKILL');
    }
    await recovered();
    await recovered();
    await deployment.stop();
  } finally {
    for (const island of islands) island.kill();
  }
}

class Island {
  ranks: readonly number[] = [];
  log = '';
  readonly #child: ChildProcess;

  constructor(python: string, link: string, index: number, folder: string) {
    const args = [path.join(import.meta.dirname, 'faults_island.py'), link, String(index), String(ELEMENTS), folder];
    // Its own process group, which includes the ranks.
    this.#child = spawn(python, args, { detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
    createInterface({ input: this.#child.stdout! }).on('line', (line) => {
      if (/^\d+ \d+$/.test(line)) this.ranks = line.split(' ').map(Number);
    });
    this.#child.stderr!.on('data', (data) => {
      this.log = `${this.log}${data}`.slice(-4_000);
    });
    process.once('exit', () => this.kill());
  }

  kill(): void {
    if (this.#child.exitCode === null && this.#child.signalCode === null)
      orUndefined(() => process.kill(-this.#child.pid!, 'SIGKILL'));
  }
}
