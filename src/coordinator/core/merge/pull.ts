import type { ControlMessage, Event } from '../events.ts';
import { canUpload } from '../membership/roster.ts';
import { has, keysOf } from '../persistent-map.ts';
import { currentPlan } from '../schedule/round-state.ts';
import type { FragmentState, Island, Pulling, RunState } from '../state.ts';
import { NEVER_MS, type Transition } from '../transition.ts';

/** A pull requests islands' updates. Its timeout follows past response times, and grows while islands make progress. */

const MIN_TIMEOUT_MS = 1_000;

/**
 * Four times the slowest island's usual response time, up to the heartbeat timeout. Islands that missed the last pull
 * do not lengthen it. A fixed schedule always waits for that timeout, so that a brief stall cannot change the result.
 */
export function pullTimeoutMs({ settings, state }: Transition, islands: readonly Island[]): number {
  if (settings.outer.schedule === 'fixed') return settings.leaseMs;
  const answering = islands.filter(({ missed }) => missed === 0);
  const slowestMs = (answering.length > 0 ? answering : islands).reduce(
    (slowest, { answerMs }) => Math.max(slowest, answerMs ?? Number.POSITIVE_INFINITY),
    0,
  );
  const plan = currentPlan(settings, state);
  if (plan === undefined) return Math.min(settings.leaseMs, Math.max(MIN_TIMEOUT_MS, 4 * slowestMs));
  // An island that overlaps answers only after its step, and encoding a large update can outlast a heartbeat timeout.
  return plan.maxStepMs + Math.max(settings.leaseMs, Math.min(plan.roundMs, 2 * slowestMs));
}

/** Fragments whose pull has timed out with answers outstanding. */
export const timedOutPulls = ({ fragments }: RunState, nowMs: number): readonly number[] =>
  fragments.flatMap(({ stage }, index) =>
    stage.kind === 'pulling' && stage.open > 0 && nowMs >= stage.untilMs ? [index] : [],
  );

/** Safety factor for varying bandwidth. */
const SAFETY_FACTOR = 1.25;

type Arriving = Event & { readonly kind: 'arriving' };

/** Extends a pull that has timed out, for the islands that are still encoding or uploading. */
export function extendPullTimeout(tx: Transition, event: Arriving): void {
  const fragment = tx.state.fragments[event.fragment];
  if (fragment?.stage.kind !== 'pulling') return;
  const { stage, version } = fragment;
  if (stage.asked.size === 0) return;
  const passedMs = tx.nowMs - stage.sinceMs;
  const maxEncodingMs = Math.max(
    roundMsOf(tx, stage, event.fragment),
    MIN_ENCODING_MS + (event.elements ?? 0) / MIN_ENCODED_PER_MS,
  );
  const open = event.shares
    .filter(({ island }) => has(stage.asked, island) && !has(stage.arrived, island) && canUpload(tx.islandOf(island)))
    .map(({ island, share, encodingAgoMs = passedMs }) => ({
      island,
      share: Math.min(1, share),
      encodingMs: Math.max(0, Math.min(maxEncodingMs, passedMs - encodingAgoMs)),
      isAwaited: isRetryDue(tx.islandOf(island), version),
    }));
  // Extend the upload timeout only if bytes have arrived since the last extension.
  const cameShares = event.shares.reduce((sum, { share }) => sum + Math.min(1, share), stage.arrived.size);
  const hasProgress = cameShares >= (stage.cameShares ?? 0) + MIN_PROGRESS;
  const uploadMs = hasProgress ? uploadWaitMs(tx, stage, event.fragment, open) : 0;
  const untilMs = stage.sinceMs + Math.max(uploadMs, encodingWaitMs(tx, stage, open));
  if (untilMs <= Math.max(tx.nowMs, stage.untilMs)) return;
  tx.fragment(event.fragment, { stage: { ...stage, untilMs, ...(hasProgress && { cameShares }) } });
}

/** An island that has yet to deliver its update. */
interface OpenUpdate {
  readonly island: string;
  readonly share: number;
  /** The time from the pull to the island's last `encoding` report, as far as it counts. */
  readonly encodingMs: number;
  readonly isAwaited: boolean;
}

/**
 * Encoding may take a round, or a minute plus the time for the fragment at this slow rate. An island that exceeds this
 * misses the merge, and is then awaited less and less often.
 */
const MIN_ENCODING_MS = 60_000;
const MIN_ENCODED_PER_MS = 10_000;
/** Islands report every second while they encode. */
const MAX_REPORT_GAP_MS = 2_500;

/** The timeout starts again with each `encoding` report. */
function encodingWaitMs(tx: Transition, { asked }: Pulling, open: readonly OpenUpdate[]): number {
  const encodingMs = open.reduce((max, each) => (each.isAwaited ? Math.max(max, each.encodingMs) : max), 0);
  if (encodingMs === 0) return 0;
  const islands = keysOf(asked).map((name) => tx.islandOf(name));
  return encodingMs + Math.max(MAX_REPORT_GAP_MS, pullTimeoutMs(tx, islands));
}

/**
 * The estimated time until the uploads have arrived, up to {@link maxWaitMs} beyond their encoding. An upload can outlast
 * the heartbeat timeout: 100 M parameters are 50 MB, which takes a home uplink 20 seconds to minutes. Without the
 * extension, the island would miss every merge.
 */
function uploadWaitMs(tx: Transition, stage: Pulling, index: number, open: readonly OpenUpdate[]): number {
  const passedMs = tx.nowMs - stage.sinceMs;
  const uploads = open.flatMap((each) =>
    each.share > 0 ? [{ ...each, needMs: (passedMs - each.encodingMs) / each.share }] : [],
  );
  const maxMs = maxWaitMs(tx, stage, index, new Map(uploads.map(({ island, needMs }) => [island, needMs])));
  return uploads
    .filter(({ needMs, isAwaited }) => needMs <= maxMs && isAwaited)
    .reduce((max, { encodingMs, needMs }) => Math.max(max, encodingMs + Math.min(maxMs, SAFETY_FACTOR * needMs)), 0);
}

/** Minimum progress between two checks, as a share of one update. */
const MIN_PROGRESS = 0.02;

/**
 * The longest wait: the duration of the round, so that a straggler can at most halve the run's speed, or twice the
 * median upload time, which covers runs where all links are slow.
 */
function maxWaitMs(tx: Transition, stage: Pulling, index: number, needMs: ReadonlyMap<string, number>): number {
  const halfMs = lowerMedian(
    keysOf(stage.asked).map((name) =>
      has(stage.arrived, name) ? tx.islandOf(name).answerMs! : (needMs.get(name) ?? NEVER_MS),
    ),
  );
  return Math.max(tx.settings.leaseMs, roundMsOf(tx, stage, index), halfMs === NEVER_MS ? 0 : 2 * halfMs);
}

/** How long the asked islands have trained before the pull. */
const roundMsOf = (tx: Transition, { asked, sinceMs }: Pulling, index: number): number =>
  lowerMedian(keysOf(asked).map((name) => sinceMs - (tx.islandOf(name).paces[index]!.receivedMs ?? sinceMs)));

const lowerMedian = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor((values.length - 1) / 2)]!;

const MAX_DOUBLINGS = 6;

/** Whether the merge at this version waits for the island. Backs off exponentially with each upload that it missed. */
export const isRetryDue = ({ missed }: Island, version: number): boolean =>
  version % 2 ** Math.min(missed, MAX_DOUBLINGS) === 0;

/** An island's pull message; undefined if it is not in the secure sum, or reconnected with a new masking key. */
export function pullFor(
  { stage, version }: FragmentState,
  fragment: number,
  { name, masking, thin }: Pick<Island, 'name' | 'masking' | 'thin'>,
): (ControlMessage & { readonly kind: 'pull' }) | undefined {
  const { sum, direct = [] } = stage.kind === 'pulling' ? stage : {};
  if (sum === undefined)
    return {
      kind: 'pull',
      fragment,
      version,
      ...(direct.includes(name) ? { direct: direct.length } : {}),
      ...(thin === undefined ? {} : { thin }),
    };
  const isAsked = sum.sites.some((site) => site.island === name && site.masking === masking?.masking);
  return isAsked ? { kind: 'pull', fragment, version, sum } : undefined;
}
