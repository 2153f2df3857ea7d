import { HelioError } from '../../util/errors.ts';

/** The supported range of protocol versions. Peers use the newest version in both ranges. */
export const PROTOCOL_VERSION = 7;
export const OLDEST_PROTOCOL = 7;

/**
 * Optional features. Each side announces its own, both use the intersection, and unknown names are ignored. Only
 * islands announce those marked (island).
 *
 * - receipts: accepts the host's signed receipts for merged work.
 * - fetch: payloads can be requested by hash.
 * - plan: sends energy forecasts and follows the run's plan for grid power.
 * - holds-out (island): holds out part of its private examples and validates on them.
 * - short-pieces: accepts short pieces, which let control messages through on a slow link.
 * - gather (island): assembles payloads from pieces served by other islands.
 * - regional (island): averages with its region within a round, if a relay requests it.
 * - files (island): reads the run's data files from a disk shared with the coordinator.
 * - thin-link: on a slow link, uses the requested codec and keeps training during long uploads.
 * - result: the island downloads the finished model (`result.ts`), and the host waits for it.
 * - tables: reads table layout version 2, with missing values and dates.
 * - text (island): has version 2 of the text reader (`reader` in the preparation).
 * - text-4, text-5, text-6 (island): has that version of the text reader.
 * - content-split (island): splits the run's files by the rule `split` in the preparation.
 * - grouped-split (island): knows the split rule `grouped`, and the data order of `epoch.paddedTokens`.
 * - masked-scores (island): adds its validation result to the `sum` of `evaluate`.
 * - input-split (island): knows the split rule `by-input`.
 * - piecewise (island): applies `piecewise` in the preparation to the tables that it reads.
 * - stream: the island can train on streamed text (`streamIndexSchema` in `delivery.ts`).
 * - rl: the island can be a learner or a rollout island in reinforcement learning (`rl.ts`).
 * - preview: `admitted` describes a run that has a base model, so that the island can check it before the download.
 * - published-base (island): reads a base in the four or eight bits in which it was published (`model.published`).
 * - hand-over: the island passes its optimizer state to the next island, and loads that of the last (`hand-over.ts`).
 * - warm-start (island): with `hand-over`, also uploads that state for the joining islands of `outer.warmStart`.
 * - ranges (island): trains on the batches that the coordinator assigns to it (`ranges.ts`).
 * - slices: exchanges large fragments slice by slice over HTTP (`slices.ts`).
 * - transformers, nf4, dpo and the other names in `run-file/requirements.ts` (island): has that feature.
 */
export const CAPABILITIES = [
  'receipts',
  'fetch',
  'plan',
  'holds-out',
  'short-pieces',
  'gather',
  'regional',
  'files',
  'thin-link',
  'result',
  'tables',
  'text',
  'stream',
  'rl',
  'text-4',
  'text-5',
  'text-6',
  'preview',
  'transformers',
  'nf4',
  'dpo',
  'modules-to-save',
  'attn-factor',
  'content-split',
  'piecewise',
  'hand-over',
  'step-checks',
  'ranges',
  'token-rows',
  'expert-lora',
  'any-model-type',
  'router-loss',
  'grouped-split',
  'input-split',
  'masked-scores',
  'published-base',
  'slices',
  'warm-start',
  'classifiers',
  'prompt-fields',
] as const;
export type Capability = (typeof CAPABILITIES)[number];

/** The one answer to a peer of a release before 0.7.0. */
export const outdatedPeerError = (peer: string): HelioError =>
  new HelioError(
    'HELIO-4006',
    `The ${peer} has a version of Heliotrope before 0.7.0, which is no longer supported.`,
    `Upgrade Heliotrope on the ${peer}. Its stored data and runs are kept.`,
  );

/** @param software of the island's `hello`, such as `heliotrope-python 0.6.0` @throws HelioError HELIO-4006 */
export function requireCurrentIsland(software: string): void {
  if (/^heliotrope(-python)? 0\.[1-6]\./.test(software)) throw outdatedPeerError('island');
}

/**
 * A host sends no version. From 0.7.0 on, it agrees to the capability `prompt-fields`, which every island announces.
 * @throws HelioError HELIO-4006
 */
export function requireCurrentHost(agreed: readonly string[]): void {
  if (!agreed.includes('prompt-fields')) throw outdatedPeerError('host');
}

export interface Versions {
  readonly protocol: number;
  readonly oldest: number;
}

/** @throws HelioError HELIO-4006 if the version ranges do not overlap; this never counts toward banning the peer */
export function agreedVersion(own: Versions, other: Versions, who: string): number {
  const newest = Math.min(own.protocol, other.protocol);
  if (newest >= Math.max(own.oldest, other.oldest)) return newest;
  const older = other.protocol < own.oldest ? who : 'this side';
  throw new HelioError(
    'HELIO-4006',
    `The ${who} speaks protocol ${range(other)}, this side ${range(own)}.`,
    `Upgrade Heliotrope on the older side: ${older}.`,
  );
}

const range = ({ protocol, oldest }: Versions): string =>
  protocol === oldest ? `${protocol}` : `${oldest} to ${protocol}`;
