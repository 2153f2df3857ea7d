/** Converts between run files and the plain objects of the public API. */

import { tmpdir } from 'node:os';
import path from 'node:path';
import { parse, stringify } from 'yaml';
import { withSettingLine } from '../coordinator/config/checks/setting-lines.ts';
import { withImageShorthand } from '../coordinator/config/defaults/image-shorthand.ts';
import { isMapping } from '../coordinator/config/defaults/table-defaults.ts';
import { awaitsData } from '../coordinator/config/draft.ts';
import { movePaths, portableTokenizer } from '../coordinator/config/job-paths.ts';
import { storedKeyIn } from '../coordinator/config/key-names.ts';
import { resolveRunFile, writeRunFile } from '../coordinator/config/run-file.ts';
import { GENERATED_HEADER } from '../coordinator/config/source-file.ts';
import { readRunFileAndBase } from '../coordinator/run-folder/find-model.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../util/errors.ts';
import { writeFileAtomic } from '../util/files.ts';
import { LocatedError } from '../util/located-error.ts';
import { scratchFolder } from '../util/scratch-folder.ts';
import type { RunConfig } from './types.ts';

/** The text of a run file for `job`, with paths that are valid from any folder. */
function portableRunFile(job: Job, folder: string): string {
  const absolute = (file: string): string => path.resolve(folder, file);
  return writeRunFile({ ...movePaths(job, absolute), tokenizer: portableTokenizer(job, folder) });
}

export async function loadRunConfig(file: string): Promise<RunConfig> {
  const { job, folder } = await readRunFileAndBase(file);
  const settled = awaitsData(job) ? await withSettingLine(file, withDataDefaults(job, folder)) : job;
  return parse(portableRunFile(settled, folder));
}

/** The job with the settings that `train` would choose. They stay open if the caller has yet to supply the data. */
async function withDataDefaults(job: Job, folder: string): Promise<Job> {
  const { prepareRun } = await import('../coordinator/run/prepare/prepare-run.ts');
  const { withLocalIslands } = await import('../ml/engine-choice/local-islands.ts');
  try {
    const prepared = await prepareRun(await withLocalIslands(job), folder);
    return { ...prepared.job, model: job.model, sample: job.sample };
  } catch (error) {
    if (error instanceof HelioError && (error.code === 'HELIO-1003' || error.code === 'HELIO-1004')) return job;
    throw error;
  }
}

/**
 * Validates `config` and writes it to a file that is deleted when this process exits.
 *
 * @param islands overrides `config.islands`, on which other defaults depend
 * @param folder the base of relative paths
 */
export async function temporaryRunFile(
  config: object,
  islands: number | undefined,
  folder = process.cwd(),
): Promise<string> {
  const expand = (document: unknown): unknown => withImageShorthand(document, folder);
  const resolve = (): Job => {
    try {
      return resolveRunFile(stringify(config), 'run', folder, { islands, expand });
    } catch (error) {
      if (!(error instanceof LocatedError)) throw error;
      // The line and column refer to YAML text that the caller never saw.
      throw new HelioError(error.code, `run: ${error.problem}`, error.remedy);
    }
  };
  const portable = parse(portableRunFile(resolve(), folder));
  // Only the caller's keys are written, so that defaults and warnings are those of the same run file.
  const entries = Object.entries(config).map(([key, given]) => {
    if (given === undefined || !KEYS_WITH_PATHS.has(key)) return [key, given];
    if (key === 'data' && typeof given === 'string') return [key, portable.data.images ?? portable.data.paths[0]];
    if (key === 'model' && typeof given === 'string') return [key, portable.model.base];
    if (!isMapping(given) || !isMapping(portable[key])) return [key, portable[key]];
    return [key, Object.fromEntries(Object.keys(given).map((name) => [name, portable[key][storedKeyIn(key, name)]]))];
  });
  const file = path.join(scratchFolder(tmpdir(), 'heliotrope-run'), 'run.yaml');
  const text = stringify({ ...Object.fromEntries(entries), ...(islands !== undefined && { islands }) });
  writeFileAtomic(file, GENERATED_HEADER + text);
  return file;
}

const KEYS_WITH_PATHS: ReadonlySet<string> = new Set(['model', 'data', 'tokenizer', 'tasks', 'rl']);
