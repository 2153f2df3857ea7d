import { spawnSync } from 'node:child_process';
import type { Figure } from '../common/figures.ts';
import { hosted, program, pythonIsland } from './hosted.ts';

/** The training loops of both sides are in python/bench/diloco.py. */
const ISLANDS = 2;
const INSTALL = `pip install torchft==0.2.0 'opentelemetry-sdk==1.39.1' 'opentelemetry-exporter-otlp-proto-http==1.39.1'`;

const diloco = { innerSteps: 20, fragments: 1, rate: 0.7, momentum: 0.9, overlapSteps: 0, localShare: 0 };
const streaming = { innerSteps: 30, fragments: 3, rate: 0.4, momentum: 0.9, overlapSteps: 2, localShare: 0.5 };
const f32 = { upCodec: 'f32', downCodec: 'f32' };
const int4 = { upCodec: 'int4', downCodec: 'int4' };
const byLayers = { fragmentation: 'strided', exactOverlap: true };

interface Result {
  readonly loss: number;
  readonly parameters: number;
}

export function hasTorchft(python: string): boolean {
  if (spawnSync(python, ['-c', 'import torchft'], { stdio: 'ignore' }).status === 0) return true;
  console.error(`torchft: skipped because it is not installed for ${python}. ${INSTALL}`);
  return false;
}

/** DiLoCo in torchft and in Heliotrope, with the same small Llama and batches: compares loss and traffic. */
export async function torchft(python: string, short: boolean): Promise<readonly Figure[]> {
  if (!hasTorchft(python)) return [];
  const figures: Figure[] = [];
  for (const [name, outer, ours] of [
    ['diloco', diloco, { f32, int4 }],
    ['streaming', streaming, { f32: { ...byLayers, ...f32 } }],
  ] as const) {
    const steps = outer.innerSteps * (short ? 2 : 10);
    const rule = JSON.stringify({ ...outer, steps });
    console.error(`torchft: ${name}, ${steps} steps …`);
    const theirs = lastLine(await pythonIsland(python, [program('diloco'), 'torchft', rule]).said);
    // Gloo's ring all-reduce: each rank sends and receives 2 (N − 1) / N of the tensor.
    const theirBytes = (2 * 2 * (ISLANDS - 1) * 4 * theirs.parameters * steps) / ISLANDS / outer.innerSteps;
    for (const [codec, more] of Object.entries(ours)) {
      const run = {
        model: { architecture: 'external' },
        islands: ISLANDS,
        outer: { strategy: 'diloco', ...outer, ...more },
        stop: { steps },
      };
      const { said, summary } = await hosted(run, async (invitation, folder) =>
        Array.from({ length: ISLANDS }, (_, replica) =>
          pythonIsland(python, [program('diloco'), String(replica), rule], {
            invitation,
            folder,
            name: `replica-${replica}`,
          }),
        ),
      );
      const own = lastLine(said[0]!);
      // Exclude the initial model download, which torchft's replicas do not need here.
      const ownBytes = summary.bytesPerIsland - 4 * own.parameters;
      figures.push({
        id: `torch.torchft.${name}.${codec}.loss-over-torchft`,
        value: own.loss - theirs.loss,
        unit: 'nats/token',
        target: null,
        met: null,
        note: `${own.loss.toFixed(4)} vs. ${theirs.loss.toFixed(4)} after ${steps} steps; ${megabytes(ownBytes)} MB per island vs. ${megabytes(theirBytes)} (calculated)`,
      });
    }
  }
  return figures;
}

const megabytes = (bytes: number): string => (bytes / 1e6).toFixed(1);

const lastLine = (said: string): Result => JSON.parse(said.trimEnd().split('\n').at(-1)!) as Result;
