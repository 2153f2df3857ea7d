import { draw, type SamplingOptions } from '../../src/ml/inference/sampling.ts';
import { seededRandom } from '../../src/util/random.ts';
import { type Figure, median, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';

/** `npm run bench sampling`: CPU time of sampling the next token from the logits, excluding the forward pass. */

const VOCABULARY = 49_152;
const METHODS: Readonly<Record<string, SamplingOptions>> = {
  greedy: { temperature: 0 },
  temperature: { temperature: 0.8 },
  'top-k-40': { temperature: 0.8, topK: 40 },
  'top-p-0.9': { temperature: 0.8, topP: 0.9 },
  'top-k-5000-top-p-0.95': { temperature: 0.8, topK: 5_000, topP: 0.95 },
};
/** Standard deviation of the logits for a flat and a peaked distribution. */
const SPREADS = { unsure: 0.5, sure: 4 } as const;

export async function sampling({ short, json }: BenchOptions) {
  const startedAt = new Date();
  const figures: Figure[] = [];
  for (const [name, spread] of Object.entries(SPREADS)) {
    const random = seededRandom(1);
    const logits = Float32Array.from({ length: VOCABULARY }, () => spread * random.normal());
    const known = new Uint8Array(VOCABULARY).fill(1);
    for (const [method, options] of Object.entries(METHODS)) {
      const rounds = Array.from({ length: short ? 5 : 15 }, () =>
        cpuMs(() => draw(logits, { ...options, known }, random.uniform())),
      );
      const ms = median(rounds);
      figures.push({
        id: `sampling.${VOCABULARY}.${name}.${method}`,
        value: ms,
        unit: 'ms',
        target: '≤ 1 ms',
        met: ms <= 1,
        note: 'CPU time per token',
      });
    }
  }
  publish('sampling', startedAt, figures, json);
  return true;
}

const CALLS = 50;

function cpuMs(work: () => void): number {
  const before = process.cpuUsage();
  for (let i = 0; i < CALLS; i++) work();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000 / CALLS;
}
