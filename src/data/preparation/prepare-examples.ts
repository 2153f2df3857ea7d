import { checkExamples, type ExampleSet, measureScaling, measureTargets, type Scaling } from '../../data/examples.ts';
import type { Split } from '../../data/row-order.ts';
import type { TableLayout } from '../../data/tables/layout.ts';
import { heldOutShare, holdsOutOwn } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import { trustedFiles, validationFiles } from '../loading/data-files.ts';
import { checkDpSgdSplit, readExamples, refuseEmptyDpSgdShard } from '../loading/job-data.ts';
import { type Preparation, splitRuleFor } from '../loading/preparation.ts';
import { type ExamplePreparation, openValidationExamples } from '../loading/run-data.ts';
import type { DataSummary } from './data-summary.ts';
import { encodingNotices, piecewiseFor } from './table-encoding.ts';
import { trainingHash } from './training-files.ts';
import { exampleKeys, sharedExampleNotices, validationHash } from './validation-files.ts';

export async function prepareExamples(job: Job, folder: string, given: Preparation | undefined): Promise<DataSummary> {
  const files = trustedFiles(job, folder);
  const read = await readExamples(job, files, given);
  const { set, layout, channels, format, listing, notices = [], readings, training, validation } = read;
  const trainingSha256 = await checkedTraining(job, files, given, { ...read, targets: set.targets });
  if (given === undefined && layout !== undefined) refusePersonalValues(job, layout, set.count);
  const known = given?.kind === 'table' || given?.kind === 'images' ? given : undefined;
  // Pixels are scaled per channel. Scaled on its own, a pixel that is almost always black would get huge values.
  const groups = channels ?? set.shape.reduce((product, d) => product * d, 1);
  const scaling = known?.scaling ?? measureScaling(set, training, groups);
  const outputs = known?.outputs ?? set.outputs;
  const split = given === undefined ? splitRuleFor(job) : given.split;
  const named = validationFiles(job, folder);
  // `piecewiseFor` may scale the set in place.
  const trainingKeys = named.length > 0 && given === undefined ? exampleKeys(set) : undefined;
  const isNewTable = known === undefined && layout !== undefined;
  const stored = known?.kind === 'table' ? known.piecewise : undefined;
  const piecewise = isNewTable ? piecewiseFor(job, layout, set, training, scaling) : stored;
  const shape = piecewise === undefined ? set.shape : [set.shape[0]! + piecewise.ramps.length];
  const common = { scaling, shape, outputs, ...(split && { split }), ...(trainingSha256 && { trainingSha256 }) };
  // The listing describes the host's folder, and a federation's sites read their own. A begun run keeps what it has.
  const hasListing = given !== undefined || !job.data.private;
  const preparation: ExamplePreparation =
    layout === undefined
      ? { kind: 'images', ...common, ...(format && { format }), ...(listing && hasListing && { listing }) }
      : {
          kind: 'table',
          layout,
          ...common,
          ...targetScalingOf(set, training, known),
          ...(piecewise && { piecewise }),
        };
  const separate = named.length > 0 ? await openValidationExamples(job, preparation, named, false) : undefined;
  const validationSha256 = await validationHash(
    job,
    separate?.imageFiles ?? named,
    given?.validationSha256,
    separate?.imageFiles && separate.set.targets.join(),
  );
  return {
    preparation: { ...preparation, ...(validationSha256 && { validationSha256 }) },
    sizes: { kind: 'examples', shape, outputs },
    training: training.length,
    heldOut: (separate?.rows ?? validation).length,
    targets: { perEpoch: training.length, perStep: job.batch },
    readings,
    notices: [
      ...notices,
      ...(separate?.notices ?? []).map((notice) => `data.validation: ${notice}`),
      ...(separate && trainingKeys ? sharedExampleNotices(trainingKeys, exampleKeys(separate.set)) : []),
      ...(job.model.task === undefined ? numbersAsClasses(layout) : []),
      ...(job.data.private ? disclosureNotices(layout) : []),
      ...(isNewTable ? encodingNotices(job, layout) : []),
    ],
  };
}

/**
 * Checks the split, and returns the {@link trainingHash}.
 * @param given the preparation of a run that has begun
 */
export async function checkedTraining(
  job: Job,
  files: readonly string[],
  given: Preparation | undefined,
  read: Split & Pick<ExampleSet, 'targets'> & { readonly imageFiles?: readonly string[] | undefined },
): Promise<string | undefined> {
  const { training, validation, imageFiles, targets } = read;
  // Images that were added to a folder since the run began are left out of `imageFiles`, so they change nothing.
  const labels = imageFiles && targets.join();
  const hash = await trainingHash(job, imageFiles ?? files, given === undefined, given?.trainingSha256, labels);
  checkExamples(training, 'The training part');
  if (given === undefined && !job.data.private) {
    checkDpSgdSplit(job, training.length);
    if (training.length < job.islands) refuseEmptyDpSgdShard(job, job.islands);
  }
  // With private data each site holds out its own examples, and the host's file may only describe the columns.
  if (!holdsOutOwn(job) && heldOutShare(job) > 0) checkExamples(validation, 'The held-out part');
  return hash;
}

/** Warns that a private table's category names, means and standard deviations are sent to every site. */
function disclosureNotices(layout: TableLayout | undefined): readonly string[] {
  if (layout === undefined) return [];
  const named = [...layout.features, ...layout.targets].filter(({ kind }) => kind === 'category');
  const categories =
    named.length === 0 ? '' : `the category names in ${named.map(({ name }) => name).join(', ')}, and `;
  return [
    `every site receives ${categories}the mean and standard deviation of each numeric column of this table: use synthetic rows in it`,
  ];
}

/** @throws HelioError HELIO-1003 if the sites would receive a feature's values, of which most occur in one row only */
function refusePersonalValues({ data }: Job, { features }: TableLayout, rows: number): void {
  if (!data.private || !('table' in data)) return;
  const declared = columnFinder(Array.isArray(data.columns) ? [] : Object.keys(data.columns ?? {}));
  for (const column of features) {
    const count = column.kind === 'category' && declared(column.name) === -1 ? column.values.length : 0;
    if (count > FEW_CLASSES && 2 * count > rows)
      throw new HelioError(
        'HELIO-1003',
        `The column ${column.name} has ${count} different values in ${rows} rows, and every site would receive them.`,
        'If they identify people, give the column the type ignore in data.columns. Otherwise give it the type category.',
      );
  }
}

/** Warn if a numeric target is read as more classes than this (the ten digits): regression was probably meant. */
const FEW_CLASSES = 10;

function numbersAsClasses(layout: TableLayout | undefined): readonly string[] {
  const [target] = layout?.targets ?? [];
  if (target?.kind !== 'category' || target.values.length <= FEW_CLASSES) return [];
  if (!target.values.every((value) => Number.isFinite(Number(value)))) return [];
  return [
    `${target.name} has ${target.values.length} different numbers, which are taken as classes: to predict a number, set model.task: regression.`,
  ];
}

/** Target scaling for a regression. A run that started without it resumes without it. */
function targetScalingOf(
  set: ExampleSet,
  training: Uint32Array,
  known: Preparation | undefined,
): { readonly targetScaling?: Scaling } {
  if (set.targets instanceof BigInt64Array) return {};
  if (known === undefined) return { targetScaling: measureTargets(set, training) };
  return known.kind === 'table' && known.targetScaling !== undefined ? { targetScaling: known.targetScaling } : {};
}
