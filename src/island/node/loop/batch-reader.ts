import type { DataOffer } from '../../../exchange/protocol/delivery.ts';
import type { Ranges } from '../../../exchange/protocol/ranges.ts';
import { batchFrame } from '../../../ml/pytorch/batch-frame.ts';
import type { Frame } from '../../../ml/pytorch/frames.ts';
import type { Assignment } from '../../core/trainer-interface.ts';
import type { LoadedData } from '../../data/delivered-data.ts';
import { seedOf, type TrainerPlatform } from '../../trainer/prepare-work.ts';
import { dataShapeOf } from '../trainer/pytorch-engine.ts';
import type { BatchPart } from './messages.ts';

export interface OpenedBatches {
  /** `Assignment.data` in Python. */
  readonly data: object;
  readonly examples: number | undefined;
}

/** Reads the batches of `heliotrope-island` in the training thread, as a full island reads its own. */
export class BatchReader {
  readonly #platform: TrainerPlatform;
  #data: LoadedData | undefined;
  #microBatches = 1;

  constructor(platform: TrainerPlatform) {
    this.#platform = platform;
  }

  async open(assignment: Assignment): Promise<OpenedBatches> {
    const seed = await seedOf(assignment.job, assignment.island);
    const { sizes, data } = await this.#platform.openData(assignment, seed);
    this.#data = data;
    this.#microBatches = assignment.job.inner.microBatches;
    return {
      data: { ...dataShapeOf(sizes), seed, heldOutBatches: data.heldOut.length },
      examples: data.examples?.count ?? data.sequences,
    };
  }

  async read(part: BatchPart, number: number): Promise<Frame> {
    const [data, count] = [this.#data!, this.#microBatches];
    if (part === 'heldOut') return batchFrame([(await data.heldOut.at(number))!]);
    return batchFrame(await Promise.all(Array.from({ length: count }, (_, i) => data.batches(number * count + i))));
  }

  expect(ranges: Ranges): void {
    this.#data?.expect?.(ranges);
  }

  renew(offer: DataOffer): void {
    this.#data?.renew?.(offer);
  }
}
