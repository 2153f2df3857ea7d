/**
 * Keeps the references between runs true. A run names its base by path, but `runs/latest` moves with every new run, and
 * a run is renamed when another takes its name.
 */
import { accessSync, constants, globSync, lstatSync, readFileSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { parseDocument, visit } from 'yaml';
import { hubNameOf } from '../../data/hub/model.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { ADAPTER_CONFIG } from '../../ml/models/adapter-config.ts';
import { orUndefined } from '../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { portablePath } from '../../util/platform/files.ts';
import { movePaths } from '../config/job-paths.ts';
import { storedJobOf } from '../config/run-file.ts';
import { createRunFolder, isRunFolder, listRuns, type NewRunFolder } from './run-folder.ts';
import { isHosted } from './run-lock.ts';

/** The path from `folder` to `file` after links are followed. Undefined if either is missing, or `file` lies outside. */
function realPathIn(folder: string, file: string): string | undefined {
  const relative = orUndefined(() => path.relative(realpathSync(folder), realpathSync(file)));
  return relative === undefined || relative.split(path.sep)[0] === '..' || path.isAbsolute(relative)
    ? undefined
    : relative;
}

const isLink = (file: string): boolean => orUndefined(() => lstatSync(file).isSymbolicLink()) === true;

/**
 * The job with the folders that its model's links lead to now. Links further up the path stay, because they may stand
 * for a disk that is mounted elsewhere on another machine.
 */
export function withResolvedModel(job: Job, dataFolder: string, runs: string): Job {
  const resolved = (named: string): string => {
    if (hubNameOf(named) !== undefined) return named;
    const place = path.resolve(dataFolder, named);
    const inRuns = realPathIn(runs, place);
    const isMovable =
      (isLink(place) && orUndefined(() => lstatSync(realpathSync(place)).isDirectory())) ||
      (isLink(path.dirname(place)) && isRunFolder(path.dirname(place)));
    const real =
      inRuns !== undefined ? path.resolve(runs, inRuns) : isMovable ? orUndefined(() => realpathSync(place)) : place;
    return real === undefined || real === place ? named : real;
  };
  const { base, weights } = job.model;
  return {
    ...job,
    model: { ...job.model, ...(base && { base: resolved(base) }), ...(weights && { weights: resolved(weights) }) },
  };
}

/** A file that names paths inside a run. */
interface Reference {
  readonly file: string;
  /** Its text once that run is in the folder `moved`. */
  readonly textFor: (moved: string) => string;
}

/**
 * Like {@link createRunFolder}. Runs that were trained on the earlier run of this name follow it to its new name.
 * @throws HelioError HELIO-1005 if one of them is being trained, because it holds the old path in memory
 */
export function replaceRunFolder(runs: string, name: string, keepAs?: string): NewRunFolder {
  const folder = path.resolve(runs, name);
  const others = isRunFolder(folder) ? listRuns(runs).filter((other) => other !== name) : [];
  const references = others.flatMap((other) => referencesOf(path.resolve(runs, other), folder));
  const made = createRunFolder(runs, name, keepAs);
  if (made.keptAs === undefined) return made;
  for (const { file, textFor } of references)
    try {
      writeFileAtomic(file, textFor(path.resolve(made.keptAs)), statSync(file).mode & 0o777);
    } catch (error) {
      made.unlock();
      throw explainSystemError(error, `record in ${file} that its base is now ${made.keptAs}`);
    }
  return made;
}

/** The files of `run` that name paths inside `base`. @throws HelioError HELIO-1005 if they cannot be changed now */
function referencesOf(run: string, base: string): readonly Reference[] {
  // A damaged run must not keep another from starting.
  const runFile = orUndefined(() => runFileReference(run, base));
  if (runFile === undefined) return [];
  const adapters = globSync(`**/${ADAPTER_CONFIG}`, { cwd: run }).flatMap(
    (file) => orUndefined(() => adapterReference(path.join(run, file), base)) ?? [],
  );
  const references = [runFile, ...adapters];
  const isWritable = ({ file }: Reference): boolean =>
    [file, path.dirname(file)].every((each) => orUndefined(() => accessSync(each, constants.W_OK) ?? true));
  const obstacle = isHosted(run)
    ? 'is being trained right now'
    : references.every(isWritable)
      ? undefined
      : 'is read-only';
  if (obstacle === undefined) return references;
  throw new HelioError(
    'HELIO-1005',
    `The earlier run in ${base} cannot be renamed: the run ${path.basename(run)} builds on it, and ${obstacle}.`,
    'Give this run another name.',
  );
}

function runFileReference(run: string, base: string): Reference | undefined {
  const file = path.join(run, 'run.yaml');
  const text = readFileSync(file, 'utf8');
  // Parsing each run file would stall a host with many runs.
  if (!text.includes(path.basename(base))) return undefined;
  const inBase = new Map<unknown, string>();
  movePaths(storedJobOf(run), (named) => {
    const rest = realPathIn(base, path.resolve(run, named));
    if (rest !== undefined) inBase.set(named, rest);
    return named;
  });
  if (inBase.size === 0) return undefined;
  const textFor = (moved: string): string => {
    // Only the paths change, so that a run of an earlier version keeps its defaults.
    const document = parseDocument(text);
    visit(document, {
      Scalar(_, node) {
        const rest = inBase.get(node.value);
        if (rest !== undefined) node.value = portablePath(path.relative(run, path.join(moved, rest)));
      },
    });
    return document.toString();
  };
  return { file, textFor };
}

function adapterReference(file: string, base: string): Reference | undefined {
  const config = JSON.parse(readFileSync(file, 'utf8'));
  const named: string = config.base_model_name_or_path;
  const rest = path.isAbsolute(named) ? realPathIn(base, named) : undefined;
  if (rest === undefined) return undefined;
  const textFor = (moved: string): string =>
    `${JSON.stringify({ ...config, base_model_name_or_path: path.join(moved, rest) }, null, 2)}\n`;
  return { file, textFor };
}
