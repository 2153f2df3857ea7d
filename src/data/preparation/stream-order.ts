import { isMixture, sourceJobs } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { DEFAULT_CACHE_GB, parseDatasetName } from '../hub/dataset-name.ts';
import { cacheKeyOf, streamedDatasetOf } from '../loading/hub-dataset-files.ts';
import { readingOf, type TextPreparation } from '../loading/preparation.ts';
import { scheduleOf, sourceKeyOf } from './mixture-schedule.ts';
import { type WindowShape, windowShapeOf } from './stream-windows.ts';

/** Describes a streamed run's data order for its caches, without reading any data. */
export interface StreamOrder {
  readonly shape: WindowShape;
  readonly cacheGB: number;
  /** Changes with every setting that affects where windows start, except for those in `tagOf`. */
  readonly key: string;
  /** Identifies a mixture's weights before a window. Those of later windows may change when a run resumes. */
  readonly tagOf?: (window: number) => number;
}

/** A mixture's window is only the unit that is prepared and cached. It is small if the sources are. */
const WINDOW_TOKENS = { min: 2 ** 16, max: 2 ** 22 };

export function streamOrderOf(job: Job, preparation: TextPreparation): StreamOrder {
  const { tokenizerJson, sources = [] } = preparation;
  if (!isMixture(job)) {
    const { cacheGB = DEFAULT_CACHE_GB, ...name } = parseDatasetName(streamedDatasetOf(job)!);
    const key = cacheKeyOf(name, { ...job.data, paths: [] }, job.context, tokenizerJson);
    return { shape: windowShapeOf(job), cacheGB, key };
  }
  const parts = sourceJobs(job);
  const names = parts.flatMap((part) => streamedDatasetOf(part) ?? []).map(parseDatasetName);
  const allTokens = sources.reduce((sum, { rows }) => sum + rows * (job.context + 1), 0);
  const tokens = Math.min(
    Math.max(WINDOW_TOKENS.min, 2 ** Math.ceil(Math.log2(allTokens))),
    WINDOW_TOKENS.max,
    ...names.map(({ shuffleTokens }) => shuffleTokens!),
  );
  const shape = windowShapeOf(job, tokens);
  const rowsPerWindow = (shape.rowsPerBlock * shape.blocksPerWindow) / (job.dpo === undefined ? 1 : 2);
  const schedule = scheduleOf(job, sources).map(({ startRow, rowShares }) => ({ startRow, rowShares }));
  return {
    shape,
    cacheGB: Math.max(0, ...names.map(({ cacheGB = DEFAULT_CACHE_GB }) => cacheGB)) || DEFAULT_CACHE_GB,
    key: cacheKeyOf(parts.map(sourceKeyOf), sources.map(readingOf), job.context, job.seed, shape, tokenizerJson),
    tagOf(window) {
      const earlier = schedule.filter(({ startRow }) => startRow < window * rowsPerWindow);
      return Number.parseInt(cacheKeyOf(earlier).slice(0, 12), 16);
    },
  };
}
