import { tmpdir } from 'node:os';
import path from 'node:path';
import type { BuiltinRun } from '../../../coordinator/run/prepare/prepare-run.ts';
import type { BatchList } from '../../../data/batches.ts';
import { type ExampleSet, exampleEvaluationBatches, rowsOfSet } from '../../../data/examples.ts';
import { validationFiles } from '../../../data/loading/data-files.ts';
import { type ExampleSubset, openRunExamples, openRunText } from '../../../data/loading/run-data.ts';
import { encodeTargets } from '../../../data/tables/encode-rows.ts';
import { labelKey, labelText } from '../../../data/tables/labels.ts';
import { listed, openTable, requireColumn } from '../../../data/tables/table-parts.ts';
import type { TokenizedText } from '../../../data/text/tokenized-text.ts';
import { assignsWork } from '../../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import { exampleBatches, heldOutBatches, textBatches } from '../../../island/node/data/island-data.ts';
import { HelioError } from '../../../util/errors.ts';
import type { LearningContext } from '../../simulate/learning/learner.ts';
import { partitionRows as deal, type Partitioning } from '../../simulate/learning/partition.ts';
import { mixtureData } from './mixture-data.ts';

export interface SimulatedData {
  readonly dataOf: LearningContext['dataOf'];
  /** The number of training examples in a shard, as a real island counts them. */
  readonly examplesOf: (shard: number) => number;
  /** Held-out data in batches of a given size. Undefined for text, whose batches are already large. */
  readonly heldOut?: (batch: number) => BatchList;
}

/**
 * Partitions the training data among simulated clients, which share one copy in memory.
 *
 * @param dealing the partitioning scheme; undefined shards the data as a real run does
 * @throws HelioError HELIO-1011 if the scheme does not fit the data
 */
export async function clientData(
  { job, preparation, dataFolder }: BuiltinRun,
  files: readonly string[],
  dealing: Partitioning | undefined,
): Promise<SimulatedData> {
  const count = assignsWork(job) ? 1 : job.islands;
  if (preparation.kind === 'text') {
    if (dealing !== undefined && dealing.kind !== 'iid')
      throw partitionError(
        `${dealing.kind} needs a table or images, and the run trains on text`,
        'Remove `partition`.',
      );
    const cache = path.join(tmpdir(), 'heliotrope-simulated-tokens');
    const options = { cache, onProgress: () => {}, validationFiles: validationFiles(job, dataFolder) };
    // The shards of a mixture are equal parts of one endless stream.
    if (isMixture(job))
      return { dataOf: await mixtureData(job, preparation, dataFolder, options), examplesOf: () => 1 };
    const text = await openRunText(job, preparation, files, options);
    const heldOut = heldOutBatches(job, text.heldOut(), job.evaluation.tokens);
    const shards = new Map<number, TokenizedText>();
    const dataOf = (index: number, seed: number) => {
      const shard = shards.get(index) ?? text.training({ index, count });
      shards.set(index, shard);
      return { ...textBatches(job, shard, seed), heldOut };
    };
    const examplesOf = (index: number): number => {
      const { examples, sequences } = dataOf(index, 0);
      return examples?.count ?? sequences!;
    };
    return { dataOf, examplesOf };
  }
  const examples = await openRunExamples(job, preparation, files, true, validationFiles(job, dataFolder));
  const { set, rows: held } = examples.heldOut();
  const heldOut = (batch: number): BatchList =>
    exampleEvaluationBatches(rowsOfSet(set), held, batch, job.evaluation.tokens);
  const own = heldOut(job.batch / job.inner.microBatches);
  const partitions =
    dealing === undefined
      ? undefined
      : await partitionRows(dealing, { job, preparation }, files, examples.training({ index: 0, count: 1 }));
  const shardOf = (index: number): ExampleSubset =>
    partitions === undefined ? examples.training({ index, count }) : { set, rows: partitions[index]! };
  const dataOf: LearningContext['dataOf'] = (index, seed) => ({
    ...exampleBatches(job, shardOf(index), seed),
    heldOut: own,
  });
  return { dataOf, examplesOf: (index) => shardOf(index).rows.length, heldOut };
}

async function partitionRows(
  dealing: Partitioning,
  run: Pick<BuiltinRun, 'job' | 'preparation'>,
  files: readonly string[],
  { set, rows: training }: ExampleSubset,
) {
  const { job, preparation } = run;
  const groupOf = dealing.kind === 'by' ? await valuesOf(dealing.column, preparation, files) : labelsOf(dealing, set);
  return deal(dealing, training, groupOf, job.islands, job.seed);
}

function labelsOf({ kind }: Partitioning, { targets }: ExampleSet): (row: number) => number {
  if (targets instanceof BigInt64Array) return (row) => Number(targets[row]);
  if (kind === 'iid') return () => 0;
  throw partitionError(
    `${kind} partitions by class label, but the run is a regression`,
    'Partition iid or by a column.',
  );
}

async function valuesOf(column: string, preparation: BuiltinRun['preparation'], files: readonly string[]) {
  if (preparation.kind !== 'table')
    throw preparation.kind === 'classifier'
      ? partitionError(`a pretrained classifier's examples cannot be grouped by ${column}`, 'Use dirichlet or shards.')
      : partitionError(`there is no column ${column}, as the run trains on images`, 'Use shards.');
  const { layout } = preparation;
  const parts = await openTable(
    files,
    layout.targets.map(({ name }) => name),
  );
  if (parts[0]!.column(column) === undefined)
    throw partitionError(`there is no column ${column}`, `Name one of ${listed(parts[0]!.header, 20)}.`);
  const cells = parts.flatMap((part) => requireColumn(part, column));
  const numbers = new Map<string, number>();
  const groups = encodeTargets(parts, layout).rows.map((row) => {
    const value = labelKey(labelText(cells[row]));
    if (!numbers.has(value)) numbers.set(value, numbers.size);
    return numbers.get(value)!;
  });
  return (row: number): number => groups[row]!;
}

const partitionError = (what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1011', `The data cannot be partitioned: ${what}.`, remedy);
