import type { Offer } from '../../api/schemas/access.ts';
import { lastKnown, memoized } from '../../coordinator/run/views/memoize.ts';
import { lineOf } from '../../coordinator/run/views/overview.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';

/** Browsers choose a random name, so an invited visitor cannot ask about another island. */
const BROWSER_NAME = /^browser-[a-z0-9]{6}$/;
const SHARES_CACHE_MS = 1_000;
const SAMPLE_CACHE_MS = 10_000;

/** The run's progress, for the join page. Undefined for a federation, and unless `island` is a browser in the run. */
export async function islandProgressOf(source: RunSource, island: string | undefined): Promise<Offer['progress']> {
  if (island === undefined || !BROWSER_NAME.test(island) || source.job.data.private) return undefined;
  const { state, validationLoss, losses } = await lineOf(source);
  const { runStep, shares } = await memoized(source, `shares ${state}`, SHARES_CACHE_MS, async () => ({
    runStep: source.now().runStep,
    shares: new Map(
      source
        .islands()
        .flatMap((each) =>
          each.standing.state === 'banned'
            ? []
            : [[each.island, { share: each.share, ...(each.merged && { mergedShare: each.merged.share }) }]],
        ),
    ),
  }));
  const share = shares.get(island);
  if (share === undefined) return undefined;
  const sample = await lastKnown(
    source,
    'sample',
    SAMPLE_CACHE_MS,
    null,
    async () => (await source.checkpoints()).find((checkpoint) => checkpoint.sample !== null)?.sample ?? null,
  );
  return { ...share, runStep, validationLoss, losses, sample };
}
