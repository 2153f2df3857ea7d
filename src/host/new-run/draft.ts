import path from 'node:path';
import { parse, stringify } from 'yaml';
import { type DataSet, findData } from '../../coordinator/config/draft/find-data.ts';
import { draftRunFile } from '../../coordinator/config/draft/run-file-text.ts';
import { permittedFiles } from '../../coordinator/config/permitted-files.ts';
import { resolveRunFile } from '../../coordinator/config/run-file.ts';
import { withRootName } from '../../coordinator/config/submitted-run.ts';
import { openOwnPassages } from '../../data/loading/job-data.ts';
import { readOptionsOf } from '../../data/loading/preparation.ts';
import { openTable } from '../../data/tables/table-parts.ts';
import { TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { countLocalDevices } from '../../ml/engine-choice/local-devices.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import { portablePath } from '../../util/platform/files.ts';
import type { Draft, DraftRequest } from './schema.ts';

/** New Llama models of about 1, 10 and 85 million parameters. The smallest has the run file's defaults. */
const SIZES = {
  small: {},
  medium: { layers: 6, hiddenSize: 384, heads: 6 },
  large: { layers: 12, hiddenSize: 768, heads: 12 },
} as const;
const MAX_NAMED_FILES = 5;
const PLAIN_TEXT = /\.(txt|md|rst)(\.gz|\.zst)?$/i;
const FORMATS =
  'Use conversations (.jsonl), text (.txt, .md, .jsonl), a table (.csv, .tsv, .xlsx, .parquet), or a folder of PNG or JPEG images with one subfolder for each class.';

/** `isJob`: the run file is a tenant's, for which the server chooses the islands. */
export type DraftOptions = DraftRequest & { readonly isJob?: true };

/** The keys of a drafted run file that a request can change. */
interface Drafted {
  readonly model: object | string;
  readonly sequenceLength?: number;
  readonly batchSize?: number;
  readonly inner?: object;
  readonly islands?: number;
  readonly stop?: { readonly steps: number };
}

/**
 * Writes the run file that `heliotrope init` would write for the data, with the request's changes.
 * @throws HelioError HELIO-1003 if there are no usable data, HELIO-1007 if they are outside `roots`
 */
export async function draftOf(request: DraftOptions, roots: readonly string[], runs: string): Promise<Draft> {
  const permit = (file: string) => permittedFiles([file], roots, false)[0]!;
  const place = path.resolve(request.data.folder, request.data.name);
  const { folder: from } = permit(place);
  const { sets, skipped } = await findData(place, runs, permit, request.target === undefined ? undefined : true);
  const [set, ...others] = sets;
  const reasons = skipped.slice(0, MAX_NAMED_FILES).map(({ file, reason }) => `${file} ${reason}.`);
  if (skipped.length > MAX_NAMED_FILES) reasons.push(`${count(skipped.length, 'file')} are skipped in all.`);
  if (set === undefined) {
    if (skipped[0]?.file === place) await readAlone(place);
    throw new HelioError('HELIO-1003', reasons.join(' ') || `${place} has no training data.`, FORMATS);
  }
  const imageBase = set.kind === 'images' ? request.classifier?.images : undefined;
  // A new model reads prompts and answers like any text.
  const data = request.base === undefined ? { ...set, hasPrompts: false } : set;
  const { text, classifier } = await draftRunFile(
    data,
    path.join(from, 'run.yaml'),
    request.name,
    request.target,
    imageBase,
  );
  const drafted: Drafted = parse(text);
  const isText = set.kind === 'text' || set.kind === 'conversations';
  const isLanguage = isText && classifier === undefined;
  const languageBase = isText ? request.base : undefined;
  const base = classifier ? (request.classifier?.[classifier] ?? languageBase ?? String(drafted.model)) : languageBase;
  const isFineTune = base !== undefined;
  const usual: Pick<Drafted, 'islands' | 'stop'> = isFineTune ? await fineTuneIslands(request) : drafted;
  const { islands = usual.islands, epochs, batch = drafted.batchSize, learningRate } = request;
  // With one island, the total is written with the more familiar key.
  const { steps = islands === 1 ? request.totalSteps : undefined } = request;
  const totalSteps = steps === request.totalSteps && islands === 1 ? undefined : request.totalSteps;
  const { restrictTo, allowUnverified } = request;
  // Another number of islands shares the same work.
  const usualStop =
    usual.stop === undefined || usual.islands === undefined || islands === usual.islands
      ? usual.stop
      : { totalSteps: usual.stop.steps * usual.islands };
  const named = base?.startsWith(from + path.sep)
    ? `./${portablePath(path.relative(from, base))}`
    : base && (request.isJob === true ? withRootName(base, roots) : base);
  const file = {
    ...drafted,
    ...(isLanguage ? languageSettings({ ...request, base: named }, set, drafted) : {}),
    ...(classifier && { model: request.lora ? named : { base: named } }),
    batchSize: batch,
    inner: learningRate === undefined ? drafted.inner : { ...drafted.inner, learningRate },
    islands,
    stop: (steps ?? totalSteps ?? epochs) === undefined ? usualStop : { steps, totalSteps, epochs },
    ...((restrictTo ?? allowUnverified) !== undefined && { market: { restrictTo, allowUnverified } }),
  };
  return {
    kind: classifier === 'text' ? 'table' : set.kind,
    classifier: set.kind === 'images' ? 'images' : classifier,
    file: stringify(file, { lineWidth: 0 }),
    from,
    notices: [
      ...reasons.map((reason) => `Skipped: ${reason}`),
      ...others
        .slice(0, MAX_NAMED_FILES)
        .map(({ kind, files }) => `Not used, because a run reads one data set: the ${kind} in ${files[0]}.`),
    ],
  };
}

async function fineTuneIslands({ isJob, isLocal }: DraftOptions): Promise<Pick<Drafted, 'islands'>> {
  if (isJob) return {};
  return { islands: isLocal === true ? await countLocalDevices({}, process.env) : 1 };
}

/** Opens an unusable file with its reader, whose error has the line and a remedy, unlike the reason for skipping it. */
async function readAlone(file: string): Promise<void> {
  if (/\.(csv|tsv|xlsx)$/i.test(file)) await openTable([file], []);
  if (/\.(txt|md|jsonl|ndjson|json)$/i.test(file)) {
    const { data } = resolveRunFile('data: data.jsonl', 'run.yaml', path.dirname(file));
    const [_first] = (
      await openOwnPassages({ data }, [file], readOptionsOf(TEXT_READER_VERSION, undefined))
    ).documents();
  }
}

function languageSettings({ base, lora, size, context }: DraftRequest, set: DataSet, drafted: Drafted) {
  if (base === undefined) {
    if (set.kind === 'conversations')
      throw new HelioError(
        'HELIO-1004',
        'Conversations need a chat template, which a new model does not have.',
        'Choose an instruction-tuned base model.',
      );
    return { model: { ...Object(drafted.model), ...SIZES[size] }, sequenceLength: context ?? drafted.sequenceLength };
  }
  return {
    model: { base, lora: lora ? { rank: 8, alpha: 16 } : undefined },
    // Records decide their own length. Plain text may be too short to fill the default context.
    sequenceLength: context ?? (set.files.every((file) => PLAIN_TEXT.test(file)) ? drafted.sequenceLength : undefined),
  };
}
