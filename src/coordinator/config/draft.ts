/**
 * The readers of the model and the data need a job before its settings can be resolved. They get a draft: a job with
 * the settings of a typical run, which carries the keys that its author wrote.
 */

import { isDeepStrictEqual } from 'node:util';
import { isMixture } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job, RunFile } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { FORMATS } from '../../util/stored-formats.ts';
import type { Facts } from './defaults/facts.ts';
import { isFineTune } from './defaults/fine-tune-defaults.ts';
import { isMapping, type Mapping } from './defaults/table-defaults.ts';
import { followsTableSize } from './defaults/table-size-defaults.ts';
import { resolve, SETTINGS, valueAt, withValue } from './resolve.ts';

/** The settings in a run file or a job, by dotted key. */
function settingsIn(run: unknown): Mapping {
  const entries = ['format', ...SETTINGS, 'data.packing', 'data.heldOut'].flatMap((key) => {
    const value = valueAt(run, key);
    return isMapping(value) ? Object.entries(value).map(([name, each]) => [`${key}.${name}`, each]) : [[key, value]];
  });
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

/** A run file with the model, data and other inputs of `run`, and with only these settings. */
function withSettings(run: RunFile | Job, settings: Mapping): Mapping {
  // The paths of a mixture follow from its sources.
  const derived = run.data && isMixture({ data: run.data }) ? ['data.paths'] : [];
  const keys = ['draft', ...derived, ...Object.keys({ ...settingsIn(run), ...settings })];
  return keys.reduce<unknown>((file, key) => withValue(file, key.split('.'), settings[key]), run) as Mapping;
}

/** @param document the same file before the schema added its defaults */
export function draftOf(file: RunFile, document: unknown, facts: Facts): Job {
  const written = settingsIn(document);
  const { job } = resolve(withSettings(file, written), facts);
  const awaitsData = job.stop.epochs !== undefined || isFineTune(job) || followsTableSize(job);
  return { ...job, draft: { written, resolved: settingsIn(job), awaitsData } };
}

export const withoutDraft = ({ draft: _, ...job }: Job): Job => job;

/** Whether the data decide more than a draft's data assignment and validation interval. */
export const awaitsData = (job: Job): boolean => job.draft?.awaitsData === true;

/** Whether a draft still has a default for this dotted key. */
export const isDefault = (job: Job, key: string): boolean =>
  job.draft !== undefined && !Object.hasOwn(job.draft.written, key) && valueAt(job, key) === job.draft.resolved[key];

/**
 * Whether a run on this machine starts one island per device. It does not if the run file sets `islands`, or describes
 * a federation or a way of merging that only makes sense with several islands.
 */
export const usesIslandPerDevice = (job: Job): boolean => isFineTune(job) && leavesIslandsOpen(job);

/** A hosted run of this kind is planned for one island, whose steps all machines share, and starts with the first. */
export const startsWithFirstIsland = (job: Job): boolean =>
  runKindOf(job).name === 'built-in' && leavesIslandsOpen(job);

function leavesIslandsOpen(job: Job): boolean {
  const { strategy, quorum, averaging, topology, sampling, secureAggregation, differentialPrivacy } = job.outer;
  const isPlain = strategy === 'auto' && quorum === 'all' && averaging === 'mean' && topology === 'star';
  const isFederated = job.data.private || (sampling ?? secureAggregation ?? differentialPrivacy) !== undefined;
  return isDefault(job, 'islands') && isPlain && !isFederated;
}

/**
 * The run file that a job stands for. Programs may change a job before they pass it to `prepareRun`. A setting that a
 * program has changed in the draft counts as written, and so do all others unless the draft awaits its data.
 *
 * @param inspected the job with what the readers found out about its model and data
 */
export function writtenOf(job: Job, inspected = job): Mapping {
  const now = settingsIn(job);
  const { written = now, resolved = now } = job.draft ?? {};
  const edits = Object.keys({ ...resolved, ...now }).filter((key) => !isDeepStrictEqual(now[key], resolved[key]));
  if (job.draft === undefined || (edits.length > 0 && !awaitsData(job)))
    return withSettings(inspected, { format: FORMATS.runFile, ...now });
  return withSettings(inspected, { ...written, ...Object.fromEntries(edits.map((key) => [key, now[key]])) });
}
