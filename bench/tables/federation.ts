/** What `data.numericEncoding: fixed-bins` gains in a simulated federation of three sites with default settings. */

import { openLearning } from '../../src/api/launch/simulated/open-learning.ts';
import { trainWorld } from '../../src/api/simulate/simulation.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';

const SITES = ['north', 'south', 'west'];
const LINK = { upBitsPerS: 1e9, downBitsPerS: 1e9 };

/** The validation loss with fixed bins, divided by that without. @param folder has train.csv */
export async function fixedBinsLossRatio(folder: string, target: string): Promise<number> {
  return (await validationLoss(folder, target, 'fixed-bins')) / (await validationLoss(folder, target, 'standard'));
}

async function validationLoss(folder: string, target: string, numericEncoding: string): Promise<number> {
  const file = {
    data: { table: 'train.csv', target, private: true, validationFraction: 0.25, numericEncoding },
    islands: SITES.length,
    outer: { strategy: 'fedavg' },
    evaluation: { everyMerges: 1_000 },
  };
  const job = resolveRunFile(JSON.stringify(file), 'run.yaml', folder);
  const { learning, run, close } = await openLearning(job, folder, SITES, undefined, 600_000);
  try {
    const islands = SITES.map((name) => ({ name, stepMs: 10, roundTripMs: 1, ...LINK }));
    return (await trainWorld({ run, host: LINK, islands }, learning, {})).curve!.at(-1)!.loss;
  } finally {
    await close();
  }
}
