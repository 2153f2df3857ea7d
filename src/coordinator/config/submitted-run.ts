import path from 'node:path';
import { hubModelOf, hubNameOf } from '../../data/hub/model.ts';
import { isFolder, listImages } from '../../data/images/listing.ts';
import { Tally } from '../../data/images/tally.ts';
import { allNamedData } from '../../data/loading/data-access.ts';
import { runsCode } from '../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { portablePath } from '../../util/platform/files.ts';
import { baseKindOf } from './classifier-job.ts';
import { movePaths, moveTokenizerPaths } from './job-paths.ts';
import { fetchModel } from './model-chain.ts';
import { permittedFiles } from './permitted-files.ts';
import { parseRunFile, resolveRunFile } from './run-file.ts';
import { hubTemplateOf } from './template-source.ts';

export interface Submission {
  /** The file's YAML text. */
  readonly file: string;
  /** The run's name, if the file has none. */
  readonly name: string;
  /** Base directory on the host for relative paths. If omitted, each of the host's data roots is tried. */
  readonly from?: string | undefined;
  /** Set for the job of a community server. */
  readonly sharing?: Sharing | undefined;
}

/** How rented islands share a job. It overrides the run file's keys. */
export interface Sharing {
  /** The islands for which the run's defaults are chosen. */
  readonly islands: number;
  readonly handsOver: boolean;
  /** Sets `outer.elastic` in a job that version 0.5.0 has planned. */
  readonly isElastic?: boolean;
  /** The steps of all islands together. Undefined keeps the run file's `stop`. */
  readonly totalSteps?: number | undefined;
}

const ROOT_NAME = /^data-root:(\d{1,3})(?=\/|$)/;

/** A path inside `roots`, with `data-root:INDEX` in place of its root, which tells a tenant nothing about the disk. */
export function withRootName(place: string, roots: readonly string[]): string {
  const index = roots.findIndex((root) => `${place}${path.sep}`.startsWith(path.join(root, path.sep)));
  if (index < 0) return place;
  return path.posix.join(`data-root:${index}`, portablePath(path.relative(roots[index]!, place)));
}

/** The inverse of {@link withRootName}. Other paths are unchanged. */
export function inRoots(named: string, roots: readonly string[]): string {
  const [name, index] = ROOT_NAME.exec(named) ?? [];
  const root = roots[Number(index)];
  return root === undefined ? named : path.join(root, named.slice(name!.length));
}

/** A run file that has passed validation. */
type Written = { readonly stop?: object; readonly outer?: object };

function withSharing(file: Written, { islands, handsOver, isElastic, totalSteps }: Sharing): object {
  const length = totalSteps && { steps: Math.ceil(totalSteps / islands), ...(!handsOver && { totalSteps }) };
  return {
    ...file,
    islands,
    ...(length && { stop: { ...file.stop, ...length } }),
    ...(handsOver && { outer: { ...file.outer, handOver: true, ...(isElastic && { elastic: true }) } }),
  };
}

/**
 * The paths in a table may lead anywhere on the host. Check a prepared job again, because its base may have been replaced.
 * @param input what the base reads
 * @throws HelioError HELIO-1007
 */
export function refuseImagePaths({ data, model }: Job, input = model.classifier?.input): void {
  if (input !== 'images' || 'images' in data) return;
  throw new HelioError(
    'HELIO-1007',
    'The base model reads images, but the data are not a folder of images. A submitted run file cannot make the host open the paths in a table.',
    'Name a folder with one subfolder of images for each class in data.images, or choose a model for text.',
  );
}

/**
 * Parses a submitted run file. The file is untrusted, so its data, base model, weights, tokenizer and tasks must all be
 * inside `roots`. So must the base that an adapter names.
 * @throws HelioError HELIO-1001 if the file is invalid, HELIO-1007 if it names a path outside `roots`
 */
export async function submittedJob(submission: Submission, roots: readonly string[]): Promise<Job> {
  const { file, name, from, sharing } = submission;
  const find = (named: string, expands: boolean): string => {
    const wanted = from === undefined ? inRoots(named, roots) : path.resolve(from, inRoots(named, roots));
    const [found] = permittedFiles([wanted], roots, expands);
    return path.resolve(found!.folder, wanted);
  };
  // Resolving the file reads the base model, so check its path first. A name outside the roots may be a Hub model.
  const place = (model: string, onHub = hubModelOf): string => {
    if (hubNameOf(model) !== undefined) return model;
    try {
      return find(model, false);
    } catch (error) {
      const hubModel = onHub(model);
      if (hubModel === undefined) throw error;
      return hubModel;
    }
  };
  const fileName = `${name}.yaml`;
  const parsed = parseRunFile(file, fileName);
  if (runsCode(parsed))
    throw new HelioError(
      'HELIO-1007',
      `rl.reward is a ${parsed.rl!.reward!.kind}, but a submitted run file cannot make the host run code.`,
      "Use a built-in reward: exact, numeric, regex or json. Or the host's operator runs `heliotrope serve RUN.yaml`.",
    );
  if (parsed.reportTo?.includes('mlflow'))
    throw new HelioError(
      'HELIO-1007',
      'reportTo has mlflow, but a submitted run file cannot make the host contact another server.',
      'Use `reportTo: tensorboard`, and download the event file from /v1/runs/RUN/tensorboard.',
    );
  if (parsed.publish?.hub !== undefined)
    throw new HelioError(
      'HELIO-1007',
      "publish.hub is set, but a submitted run file cannot push with the host's Hub login.",
      "Remove it, and push the downloaded model yourself. Or the host's operator runs `heliotrope serve RUN.yaml`.",
    );
  const { base } = parsed.model;
  if (base !== undefined) await fetchModel(place(base), '', (folder) => permittedFiles([folder], roots, false), true);
  const expand = (document: unknown): unknown =>
    sharing === undefined ? document : withSharing(document as Written, sharing);
  const job = resolveRunFile(file, fileName, from ?? roots[0] ?? '/', { place, expand });
  refuseImagePaths(job, base === undefined ? undefined : baseKindOf(place(base), '').input);
  const texts = new Set('paths' in job.data ? allNamedData(job) : []);
  if (job.rl?.heldOut !== undefined) texts.add(job.rl.heldOut);
  // A list shared by all tasks would be stored as YAML aliases, whose number is limited.
  const tasks = job.tasks?.map((task) => ({ ...task, dataRoots: roots.map((root) => path.resolve(root)) }));
  const moved = movePaths({ ...job, ...(tasks && { tasks }) }, (named) => find(named, texts.has(named)));
  // A symbolic link inside a folder of images may lead anywhere.
  for (const folder of 'images' in moved.data ? allNamedData(moved).filter(isFolder) : [])
    listImages(folder, new Tally(), (link) => permittedFiles([link], roots, false));
  const placeTemplate = (named: string): string => place(named, hubTemplateOf);
  return { ...moved, tokenizer: moveTokenizerPaths(job, (named) => find(named, false), placeTemplate) };
}
