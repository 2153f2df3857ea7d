/**
 * Reading a run file does not read its data, yet the length of a fine-tune and many settings depend on them. Such a
 * job records which of its values are defaults, so that they can be chosen again (run/prepare/data-defaults.ts).
 */
import { isDeepStrictEqual } from 'node:util';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { isMapping } from './table-defaults.ts';

type Mapping = Readonly<Record<string, unknown>>;

/** The top-level keys whose defaults may change. So may `data.packing` and `data.heldOut`. */
const PROVISIONAL_KEYS = ['islands', 'context', 'stop', 'inner', 'outer', 'evaluation', 'checkpoints'] as const;

/** @param written the run file's document, before the schema added defaults */
export function markProvisional(job: Job, written: unknown): Job {
  const settings = {
    ...Object.fromEntries(PROVISIONAL_KEYS.map((key) => [key, job[key]])),
    ...('packing' in job.data && { data: { packing: job.data.packing, heldOut: job.data.heldOut } }),
  };
  // Any other mapping counts as one setting, because even an empty one has a meaning: `secureAggregation: {}`.
  const sections = new Set<unknown>([...Object.values(settings), job.outer.differentialPrivacy].filter(isMapping));
  const isWritten = (value: unknown, given: unknown): boolean => given !== undefined && !sections.has(value);
  return { ...job, provisional: omit(settings, written, isWritten) };
}

/** The job as a run file without its provisional defaults. A value that a caller has changed since is kept. */
export const explicitSettings = ({ provisional, ...job }: Job): Mapping => omit(job, provisional, isDeepStrictEqual);

/** Whether the setting at a path, such as `stop`, `steps`, is still to be chosen. */
export function isProvisional(job: Job, ...keys: readonly string[]): boolean {
  const at = (root: unknown) => keys.reduce((value, key) => (isMapping(value) ? value[key] : undefined), root);
  return at(job.provisional) !== undefined && isDeepStrictEqual(at(job.provisional), at(job));
}

/** Copies `from` without the values, at any depth, that match their counterpart in `other`. */
function omit(from: Mapping, other: unknown, matches: (value: unknown, counterpart: unknown) => boolean): Mapping {
  if (!isMapping(other)) return from;
  const entries = Object.entries(from).flatMap(([key, value]) => {
    if (value === undefined || matches(value, other[key])) return [];
    return [[key, isMapping(value) ? omit(value, other[key], matches) : value]];
  });
  return Object.fromEntries(entries);
}
