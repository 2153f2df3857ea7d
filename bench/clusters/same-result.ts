import path from 'node:path';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { LazyArrays } from '../../src/ml/tensor/tensor-source.ts';
import { compact } from '../../src/util/format.ts';
import type { Section } from '../common/sections.ts';
import { Deployment, type DeploymentOptions, withStores } from './deployment.ts';
import { type Islands, jobOf, parametersOf, train } from './python-islands.ts';

const [MERGES, WORKERS] = [4, 3];
/** Rounds of fixed length, in which nothing depends on timing. */
const OUTER = { strategy: 'diloco', upCodec: 'int4', downCodec: 'int4', graceS: 3_600 };

/** Islands of two and three ranks, with merge workers and S3, against the same run in one slice and one thread. */
export const sameResult: Section = {
  id: 'same-result',
  async figures({ short }) {
    // No shard begins at the boundary of a slice.
    const islands = { layers: short ? 2 : 30, width: 1_001, ranks: [2, 3] };
    const sliced = await withStores((stores) =>
      modelOf(islands, {
        job: jobOf(islands, MERGES, { ...OUTER, ...(short && { sliceElements: 2 ** 18 }) }),
        workers: { count: WORKERS, stores },
      }),
    );
    const whole = await modelOf(islands, { job: jobOf(islands, MERGES, { ...OUTER, sliceElements: 0 }) });
    let value = 0;
    for (const [name, expected] of whole) {
      const found = sliced.get(name);
      for (let i = 0; i < expected.length; i++) if (found?.[i] !== expected[i]) value++;
    }
    return [
      {
        ...{ id: 'clusters.same-result', value, unit: 'values that differ', target: '0', met: value === 0 },
        note: `${compact(parametersOf(islands))} parameters after ${MERGES} merges; ${WORKERS} worker processes`,
      },
    ];
  },
};

const modelOf = (islands: Islands, options: DeploymentOptions): Promise<ReadonlyMap<string, Float32Array>> =>
  Deployment.with(options, async (deployment) => {
    await train(islands, deployment);
    const file = openSafetensors(path.join(deployment.runFolder, 'model.safetensors'));
    try {
      return new Map(new LazyArrays(file.tensors));
    } finally {
      file.close();
    }
  });
