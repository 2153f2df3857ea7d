/** The batches of a data mixture for simulated islands: the rows that a host would deliver, in the same order. */
import { gunzipSync } from 'node:zlib';
import { type Batch, documentEvaluationBatches, pairBatch, tokenBatch } from '../../../data/batches.ts';
import { type TextPreparation, tokenizerOf } from '../../../data/loading/preparation.ts';
import type { TextOptions } from '../../../data/loading/run-data.ts';
import { MixedWindows, type MixtureCursor } from '../../../data/preparation/mixed-windows.ts';
import { planMixture } from '../../../data/preparation/mixture-plan.ts';
import { mixtureValidation } from '../../../data/preparation/mixture-validation.ts';
import { streamOrderOf } from '../../../data/preparation/stream-order.ts';
import { bytesPerTokenOf, decodeTokens } from '../../../data/token-stream.ts';
import { rowsPerStep } from '../../../exchange/protocol/delivery.ts';
import { assignsWork } from '../../../exchange/protocol/run-file/job.ts';
import { validationShapeOf } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { LearningContext } from '../../simulate/learning/learner.ts';

/** Islands read near each other. A window that was dropped is computed again from its cursor. */
const MAX_WINDOWS = 8;

/** @param folder base of the job's relative paths */
export async function mixtureData(
  job: Job,
  preparation: TextPreparation,
  folder: string,
  options: TextOptions,
): Promise<LearningContext['dataOf']> {
  const { context, islands } = job;
  const arePairs = job.dpo !== undefined;
  const { rowsPerBatch, paddedTokens } = validationShapeOf(job);
  const { tokens, documents } = await mixtureValidation(job, preparation, folder, options);
  const heldOut =
    tokens.length === 0
      ? []
      : documentEvaluationBatches(tokens, documents, rowsPerBatch, context, paddedTokens, arePairs);
  const tokensPerStep = Math.round(planMixture(job, preparation).tokensPerStep);
  const { rowsPerBlock } = streamOrderOf(job, preparation).shape;
  const blockAt = blockReader(job, preparation, folder);
  const length = rowsPerStep(job) / job.inner.microBatches;
  return (shard) => {
    const batches = async (number: number): Promise<Batch> => {
      const rows: Uint32Array[] = [];
      for (let row = number * length; rows.length < length; row++) {
        const own = Math.floor(row / rowsPerBlock);
        const block = await blockAt(assignsWork(job) ? own : own * islands + shard);
        const start = (row % rowsPerBlock) * (context + 1);
        rows.push(block.subarray(start, start + context + 1));
      }
      return arePairs ? pairBatch(rows, length / 2, context) : tokenBatch(rows, length, context);
    };
    return { batches, heldOut, tokensPerStep };
  };
}

/** Returns the tokens of a block by its place in the mixture's order. */
function blockReader(job: Job, preparation: TextPreparation, folder: string): (place: number) => Promise<Uint32Array> {
  const reader = new MixedWindows(job, preparation, folder, { say: () => {}, onOutage: () => {} });
  const { blocksPerWindow } = streamOrderOf(job, preparation).shape;
  const Stored = bytesPerTokenOf(tokenizerOf(preparation).vocabularySize) === 2 ? Uint16Array : Uint32Array;
  const cursors: MixtureCursor[] = [[]];
  const windows = new Map<number, readonly Uint32Array[]>();
  const read = async (place: number): Promise<Uint32Array> => {
    const wanted = Math.floor(place / blocksPerWindow);
    for (let number = Math.min(wanted, cursors.length - 1); !windows.has(wanted); number++) {
      const { blocks, next } = await reader.window(number, cursors[number]!);
      cursors[number + 1] = next;
      if (windows.size >= MAX_WINDOWS) windows.delete(windows.keys().next().value!);
      windows.set(
        number,
        blocks.map((block) => decodeTokens(new Stored(new Uint8Array(gunzipSync(block)).buffer))),
      );
    }
    return windows.get(wanted)![place % blocksPerWindow]!;
  };
  // Calls of the reader must not overlap.
  let last: Promise<unknown> = Promise.resolve();
  return (place) => {
    const mine = last.then(() => read(place));
    last = mine.catch(() => {});
    return mine;
  };
}
