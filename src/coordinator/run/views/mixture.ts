import type { RunQuality } from '../../../api/schemas/quality.ts';
import { sourceResults } from '../../../data/preparation/mixture-results.ts';
import { scheduleOf } from '../../../data/preparation/mixture-schedule.ts';
import { sourcesOf } from '../../../exchange/protocol/run-file/mixture.ts';
import type { SourceLosses } from '../../core/validation/source-losses.ts';
import { storedReaderVersion } from '../prepare/base-model.ts';
import type { RunSource } from './run-source.ts';

/** The sources and phases of a run's data mixture; nothing for other data. */
export function mixtureViewOf(
  source: RunSource,
  first: SourceLosses | undefined,
  latest: SourceLosses | undefined,
): Pick<RunQuality, 'sources' | 'phaseSteps'> {
  const { job, folder } = source;
  if (sourcesOf(job).length === 0) return {};
  const { sources = [] } = storedReaderVersion(folder);
  // The run.yaml of a stopped run may have been edited.
  if (String(sources.map(({ name }) => name)) !== String(sourcesOf(job).map(({ name }) => name))) return {};
  const [, ...phases] = scheduleOf(job, sources);
  return {
    sources: sourceResults(job, sources, source.now().work?.steps ?? 0, first, latest),
    phaseSteps: phases.map(({ startRow }) => Math.round(startRow / job.batch / job.islands)),
  };
}
