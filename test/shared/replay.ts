/**
 * An independent replay of a run whose islands each subtract a fixed vector per step. The outer step is linear, so the
 * result is the first model minus one multiple of each island's vector, which a few scalars give.
 */
import path from 'node:path';
import type { LiveRecord } from '../../src/coordinator/report/records.ts';
import { streamMetrics } from '../../src/coordinator/run-folder/metrics-file.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { auditMerges } from './merge-audit.ts';

type Merge = LiveRecord & { readonly kind: 'merge' };

const STEP = 2 ** -10;
export const SLICE_ELEMENTS = 2 ** 18;

/** Element `i` of an island's step. int4 encodes it exactly, since all elements have one magnitude. */
export const stepOf = (island: number, i: number): number => ((i >> island) & 1 ? STEP : -STEP);

/** Element `i` of the first model. Its period is prime, so that no two slices are equal. */
export const initialOf = (i: number): number => (i % 251) / 256;

/** The settings that the replay assumes. The averaging weights come from the log. */
export const OUTER = {
  ...{ strategy: 'diloco', optimizer: 'nesterov', rate: 0.7, momentum: 0.5, innerSteps: 2 },
  ...{ upCodec: 'int4', downCodec: 'int4', sliceElements: SLICE_ELEMENTS, tailAverage: 0 },
} as const;

/** Nesterov momentum as in `torch.optim.SGD`. @returns each island's multiple, by its index */
function multiplesAfter(merges: readonly Merge[], islands: number): readonly number[] {
  return Array.from({ length: islands }, (_, index) => {
    let [velocity, moved] = [0, 0];
    for (const { contributions } of merges) {
      const total = contributions.reduce((sum, { weight }) => sum + weight, 0);
      if (total === 0) continue;
      const own = contributions.find(({ island }) => island === `island-${index}`);
      const delta = own === undefined ? 0 : (own.weight / total) * own.steps;
      velocity = OUTER.momentum * velocity + delta;
      moved += OUTER.rate * (delta + OUTER.momentum * velocity);
    }
    return moved;
  });
}

export interface Replayed {
  readonly merges: number;
  /** Merges that are missing or repeated in the log, or that a coordinator announced and the log lacks. */
  readonly wrongMerges: number;
  /** Slices of the saved model that differ from the replay by a quarter of the smallest merge. */
  readonly wrongSlices: number;
  /** The largest difference, as a share of the smallest merge. Rounding and the last broadcast's int4 error remain. */
  readonly maxError: number;
}

/** Checks a finished run whose model is one tensor, `weight`. @param announced the records that its hosts printed */
export async function replay(folder: string, islands: number, announced: readonly LiveRecord[]): Promise<Replayed> {
  const merges: Merge[] = [];
  for await (const record of streamMetrics(folder, ['merge'])) merges.push(record as Merge);
  const textOf = ({ version, contributions }: Merge): string =>
    JSON.stringify([version, contributions.map(({ island, round, steps, weight }) => [island, round, steps, weight])]);
  const logged = new Set(merges.map(textOf));
  const forgotten = announced.filter((record) => record.kind === 'merge' && !logged.has(textOf(record)));
  const { wrongVersions, doubledRounds } = await auditMerges(folder, 1);

  const multiples = multiplesAfter(merges, islands);
  // A merge moves the weights by at least this, where the islands' steps agree.
  const smallestMerge = OUTER.rate * (1 + OUTER.momentum) * OUTER.innerSteps * STEP;
  const errors: number[] = [];
  const { tensors, close } = openSafetensors(path.join(folder, 'model.safetensors'));
  const weight = tensors.get('weight')!;
  for (let begin = 0; begin < weight.shape[0]!; begin += SLICE_ELEMENTS) {
    let error = 0;
    for (const [k, value] of weight.read(begin, Math.min(weight.shape[0]!, begin + SLICE_ELEMENTS)).entries()) {
      const i = begin + k;
      const expected = multiples.reduce((sum, multiple, island) => sum - multiple * stepOf(island, i), initialOf(i));
      error = Math.max(error, Math.abs(value - expected) / smallestMerge);
    }
    errors.push(error);
  }
  close();
  return {
    merges: merges.length,
    wrongMerges: wrongVersions + doubledRounds + forgotten.length,
    wrongSlices: errors.filter((error) => !(error < 0.25)).length,
    maxError: Math.max(...errors),
  };
}
