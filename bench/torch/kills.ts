import type { ChildProcess } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { installTorchft } from '../../scripts/install/torchft.mjs';
import type { Figure } from '../common/figures.ts';
import { hosted, program, pythonIsland, type Started } from './hosted.ts';

const REPLICAS = 3;
const STEP_S = 0.1;
const INNER_STEPS = 20;
/** Merges between kills. Replicas are killed round-robin, in the middle of a round. */
const MERGES_PER_KILL = 6;

/** Training progress as of one merge. */
interface Merge {
  readonly merges: number;
  /** Cumulative merged steps of all replicas. */
  readonly steps: number;
  readonly atS: number;
}

/**
 * Fault tolerance vs. torchft: three DiLoCo replicas are killed in turn and restarted immediately. Measures goodput and
 * the longest gap between merges.
 */
export async function kills(pytorch: string, short: boolean): Promise<readonly Figure[]> {
  const python = installTorchft(pytorch);
  const rounds = MERGES_PER_KILL * (short ? 2 : 5);
  const figures: Figure[] = [];
  for (const [id, measure] of Object.entries({ ours: asIslands, torchft: byTorchft }))
    for (const kills of [false, true]) {
      console.error(`kills: ${id}, ${rounds} merges, ${kills ? 'with' : 'without'} kills …`);
      const merges = await measure(python, rounds, kills);
      const [first, last] = [merges[0]!, merges.at(-1)!];
      const between = merges.slice(1).map(({ atS }, at) => atS - merges[at]!.atS);
      const possibleSteps = (REPLICAS * (last.atS - first.atS)) / STEP_S;
      figures.push({
        id: `torch.kills.${id}.${kills ? 'killed' : 'left-alone'}`,
        value: (last.steps - first.steps) / possibleSteps,
        unit: 'of the steps',
        target: null,
        met: null,
        note: `${last.merges} merges in ${(last.atS - first.atS).toFixed(0)} s, at most ${Math.max(...between).toFixed(1)} s apart`,
      });
    }
  return figures;
}

async function asIslands(python: string, rounds: number, kills: boolean): Promise<readonly Merge[]> {
  const merges: Merge[] = [];
  let replicas: readonly RestartingProcess[] = [];
  await hosted(
    {
      model: { architecture: 'external' },
      islands: REPLICAS,
      outer: { strategy: 'diloco', innerSteps: INNER_STEPS, upCodec: 'f32', downCodec: 'f32' },
      stop: { steps: rounds * INNER_STEPS },
    },
    async (invitation, folder) => {
      replicas = Array.from({ length: REPLICAS }, (_, replica) => {
        const where = { invitation, folder, name: `replica-${replica}` };
        return new RestartingProcess(() => pythonIsland(python, [program('kills'), 'island', String(STEP_S)], where));
      });
      return replicas;
    },
    (record) => {
      if (record.kind !== 'merge') return;
      const steps = record.contributions.reduce((sum, each) => sum + each.steps, merges.at(-1)?.steps ?? 0);
      merges.push({ merges: merges.length + 1, steps, atS: record.atS });
      if (kills) void killAfter(merges.length, rounds, replicas);
    },
  );
  return merges;
}

async function byTorchft(python: string, rounds: number, kills: boolean): Promise<readonly Merge[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-kills-'));
  const file = path.join(folder, 'merges.jsonl');
  const lighthouse = pythonIsland(python, [program('kills'), 'lighthouse']).child;
  let replicas: readonly RestartingProcess[] = [];
  try {
    const address = await firstLine(lighthouse);
    const args = [program('kills'), 'torchft', ...[STEP_S, INNER_STEPS, rounds].map(String), address, file];
    replicas = Array.from({ length: REPLICAS }, () => new RestartingProcess(() => pythonIsland(python, args)));
    let isOver = false;
    const end = Promise.race(replicas.map(({ said }) => said)).finally(() => {
      isOver = true;
    });
    for (let seen = 0; !isOver; await sleep(100)) {
      const count = mergesIn(file).length;
      if (count > seen && kills) void killAfter(count, rounds, replicas);
      seen = count;
    }
    await end;
    return mergesIn(file);
  } finally {
    for (const { child } of replicas) child.kill('SIGKILL');
    lighthouse.kill('SIGKILL');
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Deduplicates the log, in which each replica reports every merge that it joined. */
function mergesIn(file: string): readonly Merge[] {
  if (!existsSync(file)) return [];
  const lines = readFileSync(file, 'utf8').trimEnd().split('\n');
  const merges = new Map<number, Merge>();
  for (const merge of lines.map((line) => JSON.parse(line) as Merge))
    if (!merges.has(merge.merges)) merges.set(merge.merges, merge);
  return [...merges.values()].sort((a, b) => a.merges - b.merges);
}

async function killAfter(merges: number, rounds: number, replicas: readonly RestartingProcess[]): Promise<void> {
  if (merges % MERGES_PER_KILL !== 0 || merges >= rounds) return;
  await sleep((1000 * STEP_S * INNER_STEPS) / 2);
  replicas[(merges / MERGES_PER_KILL) % REPLICAS]!.kill();
}

async function firstLine({ stdout }: ChildProcess): Promise<string> {
  for await (const line of createInterface({ input: stdout! })) return line;
  throw new Error('the torchft lighthouse printed no address');
}

/** A process that restarts after each `kill()`. */
class RestartingProcess implements Started {
  readonly said: Promise<string>;
  #current!: Started;
  #isKilled = false;

  constructor(start: () => Started) {
    this.said = new Promise((resolve, reject) => {
      const begin = (): void => {
        this.#current = start();
        this.#isKilled = false;
        this.#current.said.then(resolve, (error: unknown) => (this.#isKilled ? begin() : reject(error)));
      };
      begin();
    });
    this.said.catch(() => undefined);
  }

  get child(): ChildProcess {
    return this.#current.child;
  }

  kill(): void {
    this.#isKilled = true;
    this.child.kill('SIGKILL');
  }
}
