/**
 * `npm run bench island -- --only streaming`: the speed of LoRA steps when all layers are streamed, over that with a
 * resident base. Both sides are in one process and take turns, with the same records, int8 base and precision. Each
 * has the plan that an island would choose, so the resident side may checkpoint fewer layers. The streamed side evicts
 * its file from the page cache before each layer. A hypervisor's or a drive's own cache may still hold it.
 */

import { execFileSync } from 'node:child_process';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { pythonEnvironment } from '../../src/accelerator/install/environment.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';

const FULL = { base: 'HuggingFaceTB/SmolLM2-1.7B-Instruct', tokens: 512, maxPairs: 6, budgetS: 240 };
const SHORT = { base: 'HuggingFaceTB/SmolLM2-135M', tokens: 128, maxPairs: 2, budgetS: 30 };
const MIN_SPEED_PERCENT = 70;
/** Below this share of reads from the disk, the figure would be that of the page cache. */
const MIN_DISK_SHARE = 0.95;

interface Side {
  readonly stepsS: readonly number[];
  readonly plan: string;
}

interface Result {
  readonly resident: Side;
  readonly streamed: Side;
  readonly streamedBytes: number;
  readonly diskBytes: number;
  readonly gradientDifference: number;
  readonly device: string;
}

export function compareStreaming(text: string, python: string, short: boolean): readonly Figure[] {
  const settings = { ...(short ? SHORT : FULL), text, threads: availableParallelism() };
  console.error(`streaming: ${settings.base} …`);
  const output = execFileSync(python, [path.join(import.meta.dirname, 'streaming.py'), JSON.stringify(settings)], {
    // The engine's own setting: spinning threads would take the core of the thread that reads ahead.
    env: pythonEnvironment({
      OMP_WAIT_POLICY: 'PASSIVE',
      ...process.env,
      PYTHONPATH: path.join(PACKAGE_FOLDER, 'python'),
    }),
    stdio: ['ignore', 'pipe', 'inherit'],
    encoding: 'utf8',
  });
  const { resident, streamed, streamedBytes, diskBytes, gradientDifference, device }: Result = JSON.parse(
    output.trim().split('\n').at(-1)!,
  );
  const figure = (name: string, value: number, unit: string, note: string): Figure => ({
    ...{ id: `island.streaming.${name}`, value, unit, target: null, met: null, note },
  });
  const steps = streamed.stepsS.length;
  const tokensPerS = ({ stepsS }: Side): number => (steps * settings.tokens) / stepsS.reduce((a, b) => a + b);
  const percent = (100 * tokensPerS(streamed)) / tokensPerS(resident);
  const isFromDisk = diskBytes >= MIN_DISK_SHARE * streamedBytes;
  const source = isFromDisk ? 'read from disk' : 'NOT shown to be read from disk';
  return [
    figure('resident.tokens-per-s', tokensPerS(resident), 'tokens/s', resident.plan),
    figure('tokens-per-s', tokensPerS(streamed), 'tokens/s', streamed.plan),
    {
      ...figure(
        'speed',
        percent,
        '%',
        `${settings.base} on ${device}, ${steps} steps of ${settings.tokens} tokens each, ${source}`,
      ),
      ...(!short && { target: `≥ ${MIN_SPEED_PERCENT}`, met: isFromDisk && percent >= MIN_SPEED_PERCENT }),
    },
    figure(
      'disk-read',
      diskBytes / steps / 1e9,
      'GB/step',
      `for ${(streamedBytes / steps / 1e9).toFixed(2)} GB of layers`,
    ),
    figure('gradient-difference', 100 * gradientDifference, '%', 'largest, relative to the resident gradient'),
  ];
}
