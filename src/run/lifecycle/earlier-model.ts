/**
 * A federation cannot tell a site with wrong data from an unusual one, and trains with both. If its result is far worse
 * at most sites than an earlier model, the owner gets that model too, and decides.
 */

import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import type { ValidatedModel } from '../../coordinator/core/faults/divergence-state.ts';
import { MIN_RISE } from '../../coordinator/core/faults/site-losses.ts';
import { allIslands } from '../../coordinator/core/membership/roster.ts';
import { entryOf } from '../../coordinator/core/persistent-map.ts';
import type { RunState } from '../../coordinator/core/state.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { EARLIER_MODEL } from '../../run-folder/model-files.ts';
import { abbreviatedList } from '../../util/format.ts';
import type { Say } from '../../util/notices.ts';
import { tryOptionalOutput } from '../../util/optional-output.ts';
import { isSound, type KeptModel } from '../checkpoints/best-model.ts';
import { writeCheckpointModel } from '../checkpoints/save-model.ts';
import type { OpenedRun } from './open-run.ts';

const FAR_WORSE_FACTOR = 1.25;

/**
 * Writes an earlier saved model into the run's folder, if the result is far worse at most sites.
 * @param kept the result, unless it is the last model
 * @returns the warning for the summary
 */
export async function writeEarlierModel(
  { prepared, folder }: Pick<OpenedRun, 'prepared' | 'folder'>,
  { store, blobs }: { readonly store: Pick<RunStore, 'pinned'>; readonly blobs: BlobStore },
  state: RunState,
  kept: KeptModel | undefined,
  say: Say,
): Promise<string | undefined> {
  if (state.divergence?.best?.isIndexed !== true) return undefined;
  const sites = new Map(allIslands(state.islands).map(({ name, conduct }) => [name, conduct]));
  const losses = new Map(
    kept === undefined ? [...sites].map(([name, conduct]) => [name, conduct?.lastLoss]) : kept.validated?.siteLosses,
  );
  const isWorse = (site: string, than = Number.POSITIVE_INFINITY): boolean =>
    (losses.get(site) ?? 0) > Math.max(FAR_WORSE_FACTOR * than, than + MIN_RISE);
  const preferring = ({ siteLosses = [] }: ValidatedModel): readonly string[] =>
    siteLosses.flatMap(([site, loss]) => (isWorse(site, loss) ? site : []));
  const earlier = (await Promise.all([store.pinned('earlier'), store.pinned('best')])).find(
    (pin) => pin && isSound(state, pin.model) && preferring(pin.model).length > 0,
  );
  if (earlier === undefined) return undefined;
  const { runStep, progress } = earlier.model;
  const worse = [...sites].flatMap(([name, conduct]) => (isWorse(name, conduct?.minLoss) ? name : []));
  const others = [...sites.keys()].filter(
    (name) => !worse.includes(name) && stepsOf(state, name) > stepsOf(progress, name),
  );
  if (worse.length <= others.length) return undefined;
  const isWritten = await tryOptionalOutput('the earlier model', say, async () => {
    const target = path.join(folder, EARLIER_MODEL);
    // An earlier session may have written one.
    await rm(target, { recursive: true, force: true });
    await mkdir(target);
    await writeCheckpointModel(target, prepared, blobs, earlier.blobs);
    return true;
  });
  // Each site may have had its lowest loss on another model.
  const better = `The model of step ${runStep} was better at ${abbreviatedList(preferring(earlier.model))}`;
  return [
    `The validation loss ends far above its lowest value at ${abbreviatedList(worse)}.`,
    ...(others.length === 0 ? [] : [`The data at ${abbreviatedList(others)} may be wrong or unusual.`]),
    ...(isWritten ? [`${better}, and is in ${EARLIER_MODEL}/ in the run's folder.`] : []),
  ].join(' ');
}

const stepsOf = (at: Pick<RunState, 'mergedByIsland'> | undefined, site: string): number =>
  (at?.mergedByIsland && entryOf(at.mergedByIsland, site)?.steps) ?? 0;
