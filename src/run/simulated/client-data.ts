import { tmpdir } from 'node:os';
import path from 'node:path';
import type { BatchList } from '../../data/batches.ts';
import type { ExampleSet } from '../../data/examples.ts';
import { exampleEvaluationBatches, rowsOfSet, splitExamples } from '../../data/examples.ts';
import { encodeTargets } from '../../data/tables/encode-rows.ts';
import { labelKey, labelText } from '../../data/tables/labels.ts';
import { listed, openTable, requireColumn } from '../../data/tables/table-parts.ts';
import type { TokenizedText } from '../../data/text/tokenized-text.ts';
import { exampleBatches, heldOutBatches, textBatches } from '../../island/node/data/island-data.ts';
import { openRunExamples, openRunText } from '../../island/node/data/run-data.ts';
import { heldOutShare } from '../../protocol/run-file/job.ts';
import type { Lessons } from '../../simulate/learning/learner.ts';
import { type Dealing, deal } from '../../simulate/learning/partition.ts';
import { HelioError } from '../../util/errors.ts';
import type { OwnRun } from '../prepare/prepare-run.ts';

export interface SimulatedData {
  readonly dataOf: Lessons['dataOf'];
  /** What is held out, so many at once; undefined of text, whose batches are large enough. */
  readonly heldOut?: (batch: number) => BatchList;
}

/**
 * What each simulated client trains on. The data are in memory once, however many clients there are.
 *
 * @param dealing undefined: as a real run cuts its data into shards
 * @throws HelioError HELIO-1011 where they cannot be dealt out so
 */
export async function clientData(
  { job, preparation }: OwnRun,
  files: readonly string[],
  dealing: Dealing | undefined,
): Promise<SimulatedData> {
  const count = job.islands;
  if (preparation.kind === 'text') {
    if (dealing !== undefined && dealing.kind !== 'iid')
      throw cannotDeal(`${dealing.kind} needs a table or images, and the run trains on text`, 'Leave deal out.');
    const cache = path.join(tmpdir(), 'heliotrope-simulated-tokens');
    const text = await openRunText(job, preparation, files, { cache, onProgress: () => {} });
    const heldOut = heldOutBatches(job, text.heldOut(), job.evaluation.tokens);
    const shards = new Map<number, TokenizedText>();
    const dataOf: Lessons['dataOf'] = (index, seed) => {
      const shard = shards.get(index) ?? text.training({ index, count });
      shards.set(index, shard);
      return { ...textBatches(job, shard, seed), heldOut };
    };
    return { dataOf };
  }
  const examples = await openRunExamples(job, preparation, files);
  const { set, rows: held } = examples.heldOut();
  const heldOut = (batch: number): BatchList =>
    exampleEvaluationBatches(rowsOfSet(set), held, batch, job.evaluation.tokens);
  const own = heldOut(job.batch / job.inner.microBatches);
  const dealt = dealing === undefined ? undefined : await dealOut(dealing, { job, preparation }, files, set);
  const dataOf: Lessons['dataOf'] = (index, seed) => {
    const some = dealt === undefined ? examples.training({ index, count }) : { set, rows: dealt[index]! };
    return { ...exampleBatches(job, some, seed), heldOut: own };
  };
  return { dataOf, heldOut };
}

async function dealOut(
  dealing: Dealing,
  run: Pick<OwnRun, 'job' | 'preparation'>,
  files: readonly string[],
  set: ExampleSet,
) {
  const { job, preparation } = run;
  const { training } = splitExamples(set.count, heldOutShare(job));
  const groupOf = dealing.kind === 'by' ? await valuesOf(dealing.column, preparation, files) : labelsOf(dealing, set);
  return deal(dealing, training, groupOf, job.islands, job.seed);
}

function labelsOf({ kind }: Dealing, { targets }: ExampleSet): (row: number) => number {
  if (targets instanceof BigInt64Array) return (row) => Number(targets[row]);
  if (kind === 'iid') return () => 0;
  throw cannotDeal(`${kind} goes by labels, and the run predicts numbers`, 'Deal them out iid, or by a column.');
}

async function valuesOf(column: string, preparation: OwnRun['preparation'], files: readonly string[]) {
  if (preparation.kind !== 'table')
    throw cannotDeal(`there is no column ${column}, as the run trains on images`, 'Use shards.');
  const { layout } = preparation;
  const parts = await openTable(
    files,
    layout.targets.map(({ name }) => name),
  );
  if (parts[0]!.column(column) === undefined)
    throw cannotDeal(`there is no column ${column}`, `Name one of ${listed(parts[0]!.header, 20)}.`);
  const cells = parts.flatMap((part) => requireColumn(part, column));
  const numbers = new Map<string, number>();
  const groups = encodeTargets(parts, layout).rows.map((row) => {
    const value = labelKey(labelText(cells[row]));
    if (!numbers.has(value)) numbers.set(value, numbers.size);
    return numbers.get(value)!;
  });
  return (row: number): number => groups[row]!;
}

const cannotDeal = (what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1011', `Data cannot be dealt out: ${what}.`, remedy);
