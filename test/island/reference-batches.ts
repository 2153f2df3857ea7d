/** Writes the batches of the reference runs to standard output, as `heliotrope-island` receives them. */

import { dataShapeOf } from '../../src/island/node/trainer/pytorch-engine.ts';
import { seedOf } from '../../src/island/trainer/local-trainer.ts';
import { batchFrame } from '../../src/ml/pytorch/batch-frame.ts';
import { frameHead } from '../../src/ml/pytorch/frames.ts';
import { dataOf, ISLAND, jobOf, RUNS } from './training-reference.ts';

const MIN_STEPS = 12;

function write(about, { header, payload } = { header: {}, payload: new Uint8Array(0) }) {
  process.stdout.write(Buffer.concat([frameHead({ header: { ...about, ...header }, payload }), payload]));
}

for (const { name, steps, run } of RUNS) {
  const job = jobOf(run);
  const seed = await seedOf(job, ISLAND);
  const { sizes, batches, heldOut } = dataOf(job, seed);
  write({ key: [name], data: { ...dataShapeOf(sizes), seed, heldOutBatches: heldOut.length } });
  const { microBatches } = job.inner;
  for (let step = 0; step < Math.max(MIN_STEPS, steps); step++) {
    const parts = Array.from({ length: microBatches }, (_, i) => batches(step * microBatches + i));
    write({ key: [name, 'training', step] }, batchFrame(parts));
  }
  for (const [number, batch] of [...heldOut].entries()) write({ key: [name, 'heldOut', number] }, batchFrame([batch]));
}
