import { createHash } from 'node:crypto';
import { createReadStream, existsSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Summary } from '../../src/report/summary.ts';
import type { Plan } from '../../src/run/estimate/dry-run.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../figures.ts';
import { ask, begin } from './command.ts';
import { readByOthers } from './external-readers.ts';

/** The `model` section of the run file. */
export interface SizeCase {
  readonly model: { readonly base: string; readonly lora?: object };
}

/** Four one-step rounds are enough to exercise every stage and reach peak memory. */
const JOB = {
  data: path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt'),
  context: 256,
  batch: 1,
  islands: 2,
  // A long grace period keeps both islands in every merge on a slow machine, so both runs end bit-identical.
  outer: { innerSteps: 1, graceS: 3600 },
  stop: { steps: 4 },
  evaluation: { tokens: 2048 },
  sample: { tokens: 16 },
};
/** Maximum loss increase: four steps of fine-tuning must not degrade the base model. */
const MAX_LOSS_INCREASE = 0.02;
/** Two sample lengths, to separate the time per token from the load time. */
const SAMPLED = [8, 40] as const;

export async function walk(folder: string, name: string, road: SizeCase): Promise<readonly Figure[]> {
  const logStage = (what: string): void => console.error(`${name}: ${what} …`);
  const figure = (id: string, value: number, unit: string, note: string): Figure => ({
    ...{ id: `sizes.${name}.${id}`, value, unit, target: null, met: null, note },
  });
  const withTarget = (of: Figure, target: string, met: boolean): Figure => ({ ...of, target, met });
  const within = (of: Figure): Figure => withTarget(of, '0.9 to 1.1', of.value >= 0.9 && of.value <= 1.1);
  const gb = (bytes: number): string => `${(bytes / 1e9).toFixed(2)} GB`;
  const file = (of: string): string => {
    const place = path.join(folder, `${of}.yaml`);
    // JSON is valid YAML.
    const job = { ...JOB, ...road, name: of };
    writeFileSync(place, JSON.stringify(job));
    return place;
  };

  logStage('dry run');
  const planned = await ask<Plan>(['train', file('straight'), '--dry-run'], folder);
  const needed = JOB.islands * planned.result.memoryPerIslandBytes + planned.result.coordinatorMemoryBytes;
  const free = process.availableMemory();
  // Fail early: an out-of-memory kill would invalidate the figures.
  if (needed > free)
    throw new Error(
      `${name} needs ${gb(needed)} of memory, but only ${gb(free)} is available. Stop other programs and retry.`,
    );
  logStage('four steps on two islands');
  const trained = await ask<Summary>(['train', file('straight')], folder);
  const { before, after } = trained.result.validationLoss;
  const peakBytes = Math.max(...trained.result.islandDetails.map(({ peakMemoryBytes }) => peakMemoryBytes));
  const estimate = planned.result;
  const disk = bytesIn(path.join(folder, 'runs/straight'));
  const parameters = `${(estimate.parameters / 1e6).toFixed(0)} M parameters`;

  logStage('stop after a merge, then resume');
  await stopAfterMerge(file('broken'), folder);
  await ask<Summary>(['train', '--resume', 'broken'], folder);
  const model = (of: string): string => path.join(folder, 'runs', of, 'model.safetensors');
  const same = (await hashOf(model('straight'))) === (await hashOf(model('broken')));

  logStage('exports');
  const exported = await ask<{ readonly out: string }>(['export', 'straight', '--format', 'gguf'], folder);
  const layout = await ask<{ readonly out: string }>(['export', 'straight', '--format', 'transformers'], folder);
  logStage('sampling');
  const [few, many] = [
    await ask(['sample', 'straight', '--tokens', String(SAMPLED[0]), '--temperature', '5'], folder),
    await ask(['sample', 'straight', '--tokens', String(SAMPLED[1]), '--temperature', '5'], folder),
  ];
  logStage('loading the exports in other tools');
  const others = await readByOthers(path.join(folder, 'runs/straight'), exported.result.out, layout.result.out);

  const { coordinatorMemoryBytes: coordinator = 0, wallS } = trained.result;
  return [
    within(
      figure(
        'memory-told',
        estimate.memoryPerIslandBytes / peakBytes,
        '× actual',
        `${parameters}; ${gb(peakBytes)} per island`,
      ),
    ),
    within(
      figure('coordinator-memory-told', estimate.coordinatorMemoryBytes / coordinator, '× actual', gb(coordinator)),
    ),
    figure('dry-run', planned.wallS, 's', ''),
    figure('time-told', estimate.timeS / wallS, '× actual', `${wallS.toFixed(0)} s including start-up and saving`),
    figure('disk', disk / 1e9, 'GB', `this run; estimate for a long run: ${gb(estimate.diskBytes)}`),
    withTarget(
      figure('loss', after! - before!, 'nats/token', `${before!.toFixed(4)} → ${after!.toFixed(4)} in four steps`),
      `≤ ${MAX_LOSS_INCREASE}`,
      after! - before! <= MAX_LOSS_INCREASE,
    ),
    withTarget(figure('resumed', same ? 1 : 0, '', 'a resumed run is bit-identical'), '1', same),
    figure('export-gguf', exported.wallS, 's', gb(statSync(exported.result.out).size)),
    figure('sampling', (1000 * (many.wallS - few.wallS)) / (SAMPLED[1] - SAMPLED[0]), 'ms/token', ''),
    ...others.map(({ reader, furthest, most: tolerance, note }) =>
      withTarget(figure(reader, furthest, 'nats', note), `≤ ${tolerance}`, furthest <= tolerance),
    ),
  ];
}

async function stopAfterMerge(file: string, folder: string): Promise<void> {
  const { child, done } = begin(['train', file], folder);
  const metrics = path.join(folder, 'runs/broken/metrics.jsonl');
  while (child.exitCode === null && !(existsSync(metrics) && readFileSync(metrics, 'utf8').includes('"kind":"merge"')))
    await sleep(200);
  child.kill('SIGINT');
  const { status, stderr } = await done;
  // 130 means interrupted after saving a checkpoint.
  if (status !== 130) throw new Error(`the interrupted run exited with ${status} instead of 130:\n${stderr}`);
}

async function hashOf(file: string): Promise<string> {
  const hash = createHash('sha256');
  for await (const piece of createReadStream(file)) hash.update(piece as Buffer);
  return hash.digest('hex');
}

const bytesIn = (folder: string): number =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .reduce((sum, { parentPath, name }) => sum + statSync(path.join(parentPath, name)).size, 0);
