import type { TensorSource } from '../../src/ml/tensor/tensor-source.ts';
import { compact } from '../../src/util/format.ts';
import { syntheticIsland, uploadModel } from '../../test/shared/synthetic-island.ts';
import type { Section } from '../common/sections.ts';
import { Deployment, peakBytesOf, withStores } from './deployment.ts';

const TARGET_GB = 0.5;
const [ISLANDS, WORKERS, TENSORS] = [2, 2, 8];

/** A coordinator's peak memory from the upload of the first model, through two merges and a checkpoint, to the result. */
export const coordinatorMemory: Section = {
  id: 'coordinator-memory',
  figures({ short }) {
    const parameters = short ? 1e8 : 1e9;
    const zeros: TensorSource = { shape: [parameters / TENSORS], read: (begin, end) => new Float32Array(end - begin) };
    const model = new Map(Array.from({ length: TENSORS }, (_, i) => [`layers.${i}.weight`, zeros]));
    const job = {
      ...{ model: { architecture: 'external' }, islands: ISLANDS, stop: { steps: 2 } },
      outer: { innerSteps: 1, upCodec: 'int4', downCodec: 'int4' },
    };
    // The workers share this machine's memory, so they keep their optimizer state on disk, as those of a large run do.
    const environment = { HELIOTROPE_SPILL_MB: '1024' };
    // The host stays after the run, so that its peak can be read.
    const flags = ['--linger=1h', '--heartbeat-timeout=120'];
    return withStores((stores) =>
      Deployment.with({ job, workers: { count: WORKERS, stores }, flags, environment }, async (deployment) => {
        const { result } = deployment;
        const link = await deployment.invitation;
        await uploadModel(link, model);
        await Promise.all(
          Array.from({ length: ISLANDS }, (_, index) => syntheticIsland(link, { index, until: result })),
        );
        const { status, merges } = await result;
        if (status !== 'finished' || merges !== 2) throw new Error(`the run is ${status} after ${merges} merges`);
        const value = peakBytesOf(deployment.host.pid) / 1e9;
        const note = `${compact(parameters)} parameters, ${WORKERS} workers, synthetic updates; upload to saved model`;
        const met = short ? null : value <= TARGET_GB;
        return [{ id: 'clusters.coordinator-memory', value, unit: 'GB', target: `≤ ${TARGET_GB} at 1 B`, met, note }];
      }),
    );
  },
};
