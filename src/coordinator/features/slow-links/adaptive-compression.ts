import { innerStepsAt } from '../../../exchange/outer/settings.ts';
import { bytesOf, type UpCodec } from '../../../exchange/outer/up-codecs.ts';
import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { Manifest } from '../../../exchange/protocol/manifest.ts';
import { MAX_UPLOAD_MERGES } from '../../../exchange/protocol/slow-link.ts';
import type { Event } from '../../core/events.ts';
import { allowsLateUpdates } from '../../core/merge/late-updates.ts';
import { currentPlan } from '../../core/schedule/round-state.ts';
import type { Island, MergedUpdate, RunSettings } from '../../core/state.ts';
import type { Transition } from '../../core/transition.ts';

/**
 * Adapts uploads to an island whose uplink is slower than the others'. The island first gets a smaller codec. If that
 * would still delay the merge, it uploads earlier in the round or across several rounds. When all links are similar,
 * the run's own codec is used (see `heliotrope plan`).
 */

/** Tolerated extra upload time: a second or a fifth of a round; less with many fragments, which share the link. */
const MIN_TOLERANCE_MS = 1_000;
const ROUND_SHARE = 0.2;
const FRAGMENT_SHARE = 0.25;
/** Extra tolerance for the run's own codec, relative to the median upload time: a saturated link is shared unevenly. */
const MEDIAN_SHARE = 0.5;
/** Hysteresis: to return to a higher-precision codec, its upload must fit within this share of the time tolerance. */
const UPGRADE_MARGIN = 0.7;
/** Relative change in bandwidth that is worth an event. */
const MIN_CHANGE = 0.1;
/**
 * Safety factor on the upload time, and the smallest share of a round that is worth uploading; below it, the upload
 * spans one more round.
 */
const SAFETY_FACTOR = 1.2;
const MIN_ROUND = 0.25;
/** Hysteresis for the number of rounds that an upload spans. */
const ROUNDS_MARGIN = 0.1;
/** Consecutive missed merges after which an island is excluded from the median upload time. */
const MAX_MISSED = 3;

/** The manifest entry for the smaller codecs that islands may be asked to use. */
export const fallbackCodecs = ({ upCodecs = [] }: RunSettings): Pick<Manifest, 'thriftyCodecs'> =>
  upCodecs.length < 2 ? {} : { thriftyCodecs: upCodecs.slice(1).map(({ codec }) => codec as NumberCodecName) };

/** Records a measured uplink bandwidth, but only of a slow link, so measuring does not affect runs on fast links. */
export function linkMeasured(
  tx: Transition,
  { island: name, upBitsPerS, isCap }: Event & { readonly kind: 'link' },
): void {
  if (bandwidthChanged(tx.settings, tx.islandOf(name), upBitsPerS))
    tx.island(name, { upBitsPerS: upBitsPerS ?? undefined, ...(isCap ? { seemsThin: true } : {}) });
}

export function bandwidthChanged(
  { upCodecs = [] }: Pick<RunSettings, 'upCodecs'>,
  { upBitsPerS: before }: Pick<Island, 'upBitsPerS'>,
  upBitsPerS: number | null,
): boolean {
  const [usual] = upCodecs;
  if (usual === undefined) return false;
  if (upBitsPerS === null) return before !== undefined;
  return before === undefined
    ? sendMs(usual, upBitsPerS) > MIN_TOLERANCE_MS / usual.bytes.length
    : Math.abs(upBitsPerS - before) > MIN_CHANGE * Math.max(before, upBitsPerS);
}

/** Chooses each island's codec and upload schedule, once per merge, and records the changes. */
export function adaptUploads(tx: Transition, index: number, islands: readonly Island[]): readonly Island[] {
  const { upCodecs = [] } = tx.settings;
  if (upCodecs.length === 0 || islands.every(({ upBitsPerS, thin }) => upBitsPerS === undefined && thin === undefined))
    return islands;
  // Islands that keep missing merges are left out of the median upload time.
  const inTime = islands.filter(({ missed }) => missed < MAX_MISSED);
  const usualMs = lowerMedian(
    (inTime.length > 0 ? inTime : islands).map(({ upBitsPerS }) => sendMs(upCodecs[0]!, upBitsPerS)),
  );
  // A butterfly exchange starts only after all uploads to the coordinator have arrived.
  const areDirect = 2 * islands.filter(({ reach }) => reach !== undefined).length > islands.length;
  const times = { usualMs, waitedMs: areDirect ? 0 : usualMs, roundMs: roundMsOf(tx, index, islands) };
  for (const island of islands) {
    const { thin, earlyShare } = planUpload(tx.settings, island, times);
    // A butterfly island may have been measured while it also sent to peers, so one slow measurement is not enough.
    const seemsThin =
      thin !== undefined && island.thin === undefined && island.reach !== undefined && !island.seemsThin;
    if (seemsThin !== (island.seemsThin ?? false)) tx.island(island.name, { seemsThin });
    if (seemsThin) continue;
    if (thin === island.thin && earlyShare === island.earlyShare) continue;
    tx.island(island.name, { thin, earlyShare });
    if (thin?.codec !== island.thin?.codec || thin?.merges !== island.thin?.merges)
      tx.record({ kind: 'link', island: island.name, thin: thin ?? null });
  }
  return islands.map(({ name }) => tx.islandOf(name));
}

export function relayMeasured(tx: Transition, { relay, upBitsPerS }: Event & { readonly kind: 'relay-link' }): void {
  const { relays = [] } = tx.state;
  tx.update({
    relays: relays.map((each) => (each.name === relay ? { ...each, upBitsPerS: upBitsPerS ?? undefined } : each)),
  });
}

/**
 * Chooses a smaller codec for each relay whose upload would take longer than the median island-to-coordinator path.
 *
 * @returns the codec by relay; undefined for the run's own
 */
export function adaptRelayCodecs(
  tx: Transition,
  index: number,
  contributions: readonly MergedUpdate[],
): ReadonlyMap<string, NumberCodecName | undefined> {
  const { upCodecs = [] } = tx.settings;
  const { relays: before = [] } = tx.state;
  if (upCodecs.length < 2 || before.every(({ upBitsPerS, codec }) => (upBitsPerS ?? codec) === undefined))
    return new Map();
  const islands = contributions.map(({ island }) => tx.islandOf(island));
  const relayMs = new Map<string | undefined, number>(
    before.map(({ name, upBitsPerS }) => [name, sendMs(upCodecs[0]!, upBitsPerS)]),
  );
  const usualMs = lowerMedian(
    contributions.map(({ relay }, i) => sendMs(upCodecs[0]!, islands[i]!.upBitsPerS) + (relayMs.get(relay) ?? 0)),
  );
  const times = { usualMs, waitedMs: usualMs, roundMs: roundMsOf(tx, index, islands) };
  const relays = before.map((relay) => {
    const beforeAt = upCodecs.findIndex(({ codec }) => codec === relay.codec);
    const at = firstFittingCodec(tx.settings, relay.upBitsPerS, beforeAt, times);
    const codec = at === 0 ? undefined : (upCodecs.at(at)!.codec as NumberCodecName);
    if (codec === relay.codec) return relay;
    const thin = codec === undefined ? null : { codec, merges: 1, upBitsPerS: relay.upBitsPerS! };
    tx.record({ kind: 'relay-link', relay: relay.name, thin });
    return { ...relay, codec };
  });
  tx.update({ relays });
  return new Map(relays.map(({ name, codec }) => [name, codec]));
}

function roundMsOf(tx: Transition, index: number, islands: readonly Island[]): number {
  const plan = currentPlan(tx.settings, tx.state);
  if (plan !== undefined) return plan.roundMs;
  const passedMs = lowerMedian(islands.map(({ paces }) => tx.nowMs - (paces[index]!.receivedMs ?? tx.nowMs)));
  // Scales to a full round: a fragment's first round is shorter, and its last may be.
  const { nextStep, runStep } = tx.state.fragments[index]!;
  return (passedMs * innerStepsAt(tx.settings.outer, runStep)) / Math.max(1, nextStep - runStep);
}

interface Times {
  /** The median upload time, and the time that a merge waits for uploads anyway. */
  readonly usualMs: number;
  readonly waitedMs: number;
  readonly roundMs: number;
}

/**
 * Index of the first codec whose upload arrives about when the others do, or −1.
 *
 * @param better the number of codecs that are better than the current one
 */
function firstFittingCodec(
  { upCodecs = [], outer }: RunSettings,
  upBitsPerS: number | undefined,
  better: number,
  { usualMs, waitedMs, roundMs }: Times,
): number {
  const fittingMs = Math.max(
    MIN_TOLERANCE_MS / outer.fragments,
    roundMs * Math.min(ROUND_SHARE, FRAGMENT_SHARE / outer.fragments),
  );
  return upCodecs.findIndex((codec, i) => {
    const [freeMs, slackMs] = i === 0 ? [usualMs, Math.max(fittingMs, MEDIAN_SHARE * usualMs)] : [waitedMs, fittingMs];
    return sendMs(codec, upBitsPerS) <= freeMs + (i < better ? UPGRADE_MARGIN : 1) * slackMs;
  });
}

type UploadPlan = Pick<Island, 'thin' | 'earlyShare'>;
const DEFAULT_PLAN: UploadPlan = { thin: undefined, earlyShare: undefined };

function planUpload(settings: RunSettings, { upBitsPerS, thin: before, earlyShare }: Island, times: Times): UploadPlan {
  if (upBitsPerS === undefined) return DEFAULT_PLAN;
  const { upCodecs = [], outer } = settings;
  const beforeAt = before === undefined ? 0 : upCodecs.findIndex(({ codec }) => codec === before.codec);
  const at = firstFittingCodec(settings, upBitsPerS, beforeAt + (earlyShare === undefined ? 0 : 1), times);
  if (at === 0) return DEFAULT_PLAN;
  const chosen = at < 0 ? upCodecs.at(-1)! : upCodecs[at]!;
  // Name a codec only if it differs from the run's default.
  const codec = chosen === upCodecs[0] ? {} : { codec: chosen.codec as NumberCodecName };
  if (at > 0 || !allowsLateUpdates(outer)) return { thin: { ...codec, merges: 1, upBitsPerS }, earlyShare: undefined };
  const { roundMs } = times;
  // The uploads of all fragments in a round share the island's uplink, so add their times.
  const allMs = sendMs(chosen, upBitsPerS) * chosen.bytes.length;
  const rounds = (SAFETY_FACTOR * (allMs > roundMs ? allMs : sendMs(chosen, upBitsPerS))) / Math.max(1, roundMs);
  const spare = earlyShare === undefined ? 0 : before!.merges - rounds;
  const isAsBefore = spare >= MIN_ROUND - ROUNDS_MARGIN && spare <= 1 + MIN_ROUND + ROUNDS_MARGIN;
  const merges = isAsBefore ? before!.merges : Math.min(MAX_UPLOAD_MERGES, Math.ceil(rounds + MIN_ROUND));
  return { thin: { ...codec, merges, upBitsPerS }, earlyShare: Math.min(1, Math.max(MIN_ROUND, merges - rounds)) };
}

/** Mean upload time of a fragment. An unmeasured link counts as infinitely fast. */
const sendMs = (codec: UpCodec, upBitsPerS = Number.POSITIVE_INFINITY): number =>
  (8_000 * bytesOf(codec)) / codec.bytes.length / upBitsPerS;

const lowerMedian = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) / 2)] ?? 0;
