import { z } from 'zod';
import type { NoisySteps } from '../../../exchange/privacy/differential/sampled-gaussian.ts';
import type { StepLedger } from '../../../exchange/privacy/ledger/site-ledger.ts';
import { groupSteps } from '../../../exchange/privacy/ledger/totals.ts';
import { layOutSafetensors } from '../../../ml/tensor/safetensors-layout.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import type { IslandCheckpointStore } from '../../core/checkpoint-store.ts';

const FILE = 'example-privacy.safetensors';
const spentSchema = z.array(
  z.looseObject({ noise: z.number().positive(), rate: z.number().min(0).max(1), steps: z.number().min(0) }),
);

/**
 * Records DP-SGD steps among an island's checkpoints. This is for a shard of the host's data, whose islands the host
 * adds up. Versions before 0.4.0 recorded the steps on a site's own data here as well.
 */
export function storedSteps(store: IslandCheckpointStore | undefined): StepLedger {
  let known: readonly NoisySteps[] | undefined;
  const spent = async (): Promise<readonly NoisySteps[]> => {
    known ??= await readSpent(store);
    return known;
  };
  return {
    isCapped: false,
    spent,
    plan() {},
    async spend(steps) {
      known = groupSteps([...(await spent()), steps]);
      await store?.write(FILE, layOutSafetensors(new Map(), { spent: JSON.stringify(known) }));
    },
  };
}

async function readSpent(store: IslandCheckpointStore | undefined): Promise<readonly NoisySteps[]> {
  if (store === undefined || !(await store.names()).includes(FILE)) return [];
  const file = await store.open(FILE);
  file.close();
  const { data: spent } = spentSchema.safeParse(tryParseJson(file.metadata.spent ?? ''));
  if (spent !== undefined) return spent;
  throw new HelioError(
    'HELIO-3001',
    `${FILE}, the record of this island's spent privacy budget, is corrupt.`,
    'Restore it from a backup. Without it, the remaining budget is unknown.',
  );
}
