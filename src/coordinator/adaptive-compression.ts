import { innerStepsAt } from '../outer/settings.ts';
import { bytesOf, type UpCodec } from '../outer/up-codecs.ts';
import type { NumberCodecName } from '../protocol/codec-names.ts';
import type { Manifest } from '../protocol/manifest.ts';
import { MOST_MERGES } from '../protocol/thin-link.ts';
import type { Event } from './events.ts';
import { mayBeLate } from './late-updates.ts';
import type { Island, Merged, RunSettings } from './state.ts';
import type { Step } from './step.ts';

/**
 * How an island hands in whose uplink is thinner than the others': in a codec that is smaller than the run's; and where even that would keep the others waiting, earlier in the round, so
 * that its update is there when theirs are, or over several rounds. Where all links are alike nobody waits for one of them: then the run's own codec counts, which its host chooses
 * (`heliotrope plan`).
 */

/** So much longer than usual an update may take: a second of a round at least, and a fifth of it; of many fragments less, as the others may have to wait for each. */
const LEAST_MS = 1_000;
const ROUND_SHARE = 0.2;
const FRAGMENT_SHARE = 0.25;
/** In the run's own codec also by this share of what it usually takes: where the host's own link is the narrow one, islands have unequal shares of it. */
const ALIKE = 0.5;
/** What is better has to fit by so much: so nothing goes back and forth. */
const CLEARLY = 0.7;
/** A link is another when it carries so much more or less. */
const NEWS = 0.1;
/** An update has so much more time than it should need. Below that share of a round's steps it is not worth its way: it takes another round. */
const RESERVE = 1.2;
const LEAST_ROUND = 0.25;
/** Another number of rounds has to be one by so much. */
const APART = 0.1;
/** Merges in a row: fewer may be bad luck. */
const MOST_MISSED = 3;

/** What islands may be asked for beside the run's own codec. */
export const thriftyCodecs = ({ upCodecs = [] }: RunSettings): Pick<Manifest, 'thriftyCodecs'> =>
  upCodecs.length < 2 ? {} : { thriftyCodecs: upCodecs.slice(1).map(({ codec }) => codec as NumberCodecName) };

/** What an uplink carries, as the coordinator has measured it. It is known of thin ones alone: so a run on good links does as if nobody measured. */
export function linkMeasured(step: Step, { island: name, upBitsPerS, isCap }: Event & { readonly kind: 'link' }): void {
  if (isNews(step.settings, step.islandOf(name), upBitsPerS))
    step.island(name, { upBitsPerS: upBitsPerS ?? undefined, ...(isCap ? { seemsThin: true } : {}) });
}

export function isNews(
  { upCodecs = [] }: Pick<RunSettings, 'upCodecs'>,
  { upBitsPerS: before }: Pick<Island, 'upBitsPerS'>,
  upBitsPerS: number | null,
): boolean {
  const [usual] = upCodecs;
  if (usual === undefined) return false;
  if (upBitsPerS === null) return before !== undefined;
  return before === undefined
    ? sendMs(usual, upBitsPerS) > LEAST_MS / usual.bytes.length
    : Math.abs(upBitsPerS - before) > NEWS * Math.max(before, upBitsPerS);
}

/** Decides it for all who train, once a merge, and records what is new. */
export function followLinks(step: Step, index: number, islands: readonly Island[]): readonly Island[] {
  const { upCodecs = [] } = step.settings;
  if (upCodecs.length === 0 || islands.every(({ upBitsPerS, thin }) => upBitsPerS === undefined && thin === undefined))
    return islands;
  // Where merges go on without most islands, usual is what the others do.
  const inTime = islands.filter(({ missed }) => missed < MOST_MISSED);
  const usualMs = lowerMedian(
    (inTime.length > 0 ? inTime : islands).map(({ upBitsPerS }) => sendMs(upCodecs[0]!, upBitsPerS)),
  );
  // Islands that exchange directly begin once all that goes to the coordinator is there.
  const areDirect = 2 * islands.filter(({ reach }) => reach !== undefined).length > islands.length;
  const times = { usualMs, waitedMs: areDirect ? 0 : usualMs, roundMs: roundMsOf(step, index, islands) };
  for (const island of islands) {
    const { thin, earlyShare } = wayOf(step.settings, island, times);
    // One that exchanges directly may have been measured while it sent to others as well: once is no proof.
    const seemsThin =
      thin !== undefined && island.thin === undefined && island.reach !== undefined && !island.seemsThin;
    if (seemsThin !== (island.seemsThin ?? false)) step.island(island.name, { seemsThin });
    if (seemsThin) continue;
    if (thin === island.thin && earlyShare === island.earlyShare) continue;
    step.island(island.name, { thin, earlyShare });
    if (thin?.codec !== island.thin?.codec || thin?.merges !== island.thin?.merges)
      step.record({ kind: 'link', island: island.name, thin: thin ?? null });
  }
  return islands.map(({ name }) => step.islandOf(name));
}

export function relayMeasured(step: Step, { relay, upBitsPerS }: Event & { readonly kind: 'relay-link' }): void {
  const { relays = [] } = step.state;
  step.update({
    relays: relays.map((each) => (each.name === relay ? { ...each, upBitsPerS: upBitsPerS ?? undefined } : each)),
  });
}

/** The same for regions: a relay packs its sum smaller where it would take longer than the whole way of most contributions. @returns the codecs of those that do */
export function followRelays(
  step: Step,
  index: number,
  contributions: readonly Merged[],
): ReadonlyMap<string, NumberCodecName | undefined> {
  const { upCodecs = [] } = step.settings;
  const { relays: before = [] } = step.state;
  if (upCodecs.length < 2 || before.every(({ upBitsPerS, codec }) => (upBitsPerS ?? codec) === undefined))
    return new Map();
  const islands = contributions.map(({ island }) => step.islandOf(island));
  const relayMs = new Map<string | undefined, number>(
    before.map(({ name, upBitsPerS }) => [name, sendMs(upCodecs[0]!, upBitsPerS)]),
  );
  const usualMs = lowerMedian(
    contributions.map(({ relay }, i) => sendMs(upCodecs[0]!, islands[i]!.upBitsPerS) + (relayMs.get(relay) ?? 0)),
  );
  const times = { usualMs, waitedMs: usualMs, roundMs: roundMsOf(step, index, islands) };
  const relays = before.map((relay) => {
    const beforeAt = upCodecs.findIndex(({ codec }) => codec === relay.codec);
    const at = fittingAt(step.settings, relay.upBitsPerS, beforeAt, times);
    const codec = at === 0 ? undefined : (upCodecs.at(at)!.codec as NumberCodecName);
    if (codec === relay.codec) return relay;
    const thin = codec === undefined ? null : { codec, merges: 1, upBitsPerS: relay.upBitsPerS! };
    step.record({ kind: 'relay-link', relay: relay.name, thin });
    return { ...relay, codec };
  });
  step.update({ relays });
  return new Map(relays.map(({ name, codec }) => [name, codec]));
}

function roundMsOf(step: Step, index: number, islands: readonly Island[]): number {
  const passedMs = lowerMedian(islands.map(({ paces }) => step.nowMs - (paces[index]!.receivedMs ?? step.nowMs)));
  // The first round of a fragment is shorter, and the last one may be.
  const { nextStep, runStep } = step.state.fragments[index]!;
  return (passedMs * innerStepsAt(step.settings.outer, runStep)) / Math.max(1, nextStep - runStep);
}

interface Times {
  /** Of most updates on their way; and how long a merge waits for that anyway, beside a smaller one. */
  readonly usualMs: number;
  readonly waitedMs: number;
  readonly roundMs: number;
}

/** Place of the first codec in which an update is there about when the others are; −1 where there is none. @param better how many are better than what it does now */
function fittingAt(
  { upCodecs = [], outer }: RunSettings,
  upBitsPerS: number | undefined,
  better: number,
  { usualMs, waitedMs, roundMs }: Times,
): number {
  const fittingMs = Math.max(
    LEAST_MS / outer.fragments,
    roundMs * Math.min(ROUND_SHARE, FRAGMENT_SHARE / outer.fragments),
  );
  return upCodecs.findIndex((codec, i) => {
    const [freeMs, slackMs] = i === 0 ? [usualMs, Math.max(fittingMs, ALIKE * usualMs)] : [waitedMs, fittingMs];
    return sendMs(codec, upBitsPerS) <= freeMs + (i < better ? CLEARLY : 1) * slackMs;
  });
}

type Way = Pick<Island, 'thin' | 'earlyShare'>;
const USUAL: Way = { thin: undefined, earlyShare: undefined };

function wayOf(settings: RunSettings, { upBitsPerS, thin: before, earlyShare }: Island, times: Times): Way {
  if (upBitsPerS === undefined) return USUAL;
  const { upCodecs = [], outer } = settings;
  const beforeAt = before === undefined ? 0 : upCodecs.findIndex(({ codec }) => codec === before.codec);
  const at = fittingAt(settings, upBitsPerS, beforeAt + (earlyShare === undefined ? 0 : 1), times);
  if (at === 0) return USUAL;
  const chosen = at < 0 ? upCodecs.at(-1)! : upCodecs[at]!;
  // Only the run's own is none of the thrifty ones.
  const codec = chosen === upCodecs[0] ? {} : { codec: chosen.codec as NumberCodecName };
  if (at > 0 || !mayBeLate(outer)) return { thin: { ...codec, merges: 1, upBitsPerS }, earlyShare: undefined };
  const { roundMs } = times;
  // All fragments go over the same link in a round.
  const allMs = sendMs(chosen, upBitsPerS) * chosen.bytes.length;
  const rounds = (RESERVE * (allMs > roundMs ? allMs : sendMs(chosen, upBitsPerS))) / Math.max(1, roundMs);
  const spare = earlyShare === undefined ? 0 : before!.merges - rounds;
  const isAsBefore = spare >= LEAST_ROUND - APART && spare <= 1 + LEAST_ROUND + APART;
  const merges = isAsBefore ? before!.merges : Math.min(MOST_MERGES, Math.ceil(rounds + LEAST_ROUND));
  return { thin: { ...codec, merges, upBitsPerS }, earlyShare: Math.min(1, Math.max(LEAST_ROUND, merges - rounds)) };
}

/** Of a fragment, on average. Nobody has measured a good link. */
const sendMs = (codec: UpCodec, upBitsPerS = Number.POSITIVE_INFINITY): number =>
  (8_000 * bytesOf(codec)) / codec.bytes.length / upBitsPerS;

const lowerMedian = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) / 2)] ?? 0;
