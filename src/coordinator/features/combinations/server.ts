import type { CircumstanceId } from '../../../exchange/combinations/features.ts';
import {
  conflictsOf,
  type FoundConflict,
  involves,
  noticeOf,
  refusalError,
  restrictionsAmong,
} from '../../../exchange/combinations/lookup.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Hello, Peer } from '../../server/peer.ts';

/** An island that joins, as the coordinator sees it. */
export interface JoiningIsland extends Pick<Hello, 'host' | 'software' | 'capabilities'> {
  readonly isVerified: boolean;
  readonly isRelayed: boolean;
  /** Whether the island runs on the host's machine, so that its link does not matter. */
  readonly isLocal: boolean;
}

/** Applies the table of feature combinations to each island that joins. The host is told each restriction once. */
export function combinationsFeature({ options }: FeatureContext): ServerFeature {
  const pending = new WeakMap<Peer, readonly string[]>();
  const told = new Set<string>();
  return {
    inspectHello(peer, hello, isVerified) {
      const island = { ...hello, isVerified, isRelayed: peer.relay !== undefined, isLocal: peer.isLocal };
      pending.set(peer, joinNotices(options.job, island));
    },
    onAdmitted(peer) {
      for (const notice of pending.get(peer) ?? []) {
        if (!told.has(notice)) options.onNotice?.(notice);
        told.add(notice);
      }
    },
  };
}

/**
 * The notices about the run's features that this island cannot use.
 * @throws HelioError HELIO-4006 if the island cannot take part
 */
export function joinNotices(job: Job, island: JoiningIsland): readonly string[] {
  if (runKindOf(job).name === 'analytics') return [];
  const traits = traitsOf(island);
  const automatic = automaticFeaturesOf(job, island);
  const conflicts = conflictsOf(job, [...traits, ...automatic]);
  const hasAny = (conflict: FoundConflict, ids: readonly CircumstanceId[]): boolean =>
    ids.some((id) => involves(conflict, id));
  const refusal = conflicts.find(
    (conflict) => conflict.outcome === 'refused' && conflict.reportedIn === undefined && hasAny(conflict, traits),
  );
  if (refusal !== undefined) throw refusalError('HELIO-4006', refusal);
  // Conflicts within the run file were reported when the run started.
  return restrictionsAmong(conflicts).flatMap((conflict) => {
    if (hasAny(conflict, traits)) return [noticeOf(conflict, ' for some islands')];
    return hasAny(conflict, automatic) ? [noticeOf(conflict)] : [];
  });
}

const where = (condition: boolean, ...ids: readonly CircumstanceId[]): readonly CircumstanceId[] =>
  condition ? ids : [];

/** A full island chooses its engine after it has joined, and reports that engine's conflicts itself. */
function traitsOf({ host, software, capabilities, isVerified, isRelayed }: JoiningIsland): readonly CircumstanceId[] {
  const [isBrowser, isPython] = [host === 'tab', software.startsWith('heliotrope-python ')];
  return [
    ...where(isBrowser, 'browser-island'),
    ...where(isPython, 'python-island'),
    ...where(!isBrowser && !capabilities.includes('gather'), 'no-peer-port'),
    ...where(isVerified, 'verification'),
    ...where(isRelayed, 'relay'),
  ];
}

/** The features without a run-file key that would apply to this island. */
function automaticFeaturesOf(job: Job, { isLocal, isRelayed }: JoiningIsland): readonly CircumstanceId[] {
  return [
    ...where(!isLocal, 'adaptive-compression', 'slow-downlinks'),
    ...where(isRelayed, 'regional-averaging'),
    ...where(job.inner.dropout > 0, 'batch-splitting'),
  ];
}
