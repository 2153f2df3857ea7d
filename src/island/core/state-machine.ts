/**
 * The island's state machine: pure, with time as an argument. Events go in, and effects come out, which `runtime.ts`,
 * the simulator or a benchmark performs. `joining.ts` handles the handshake and `rounds.ts` the training rounds.
 */

import { isPlainRounds } from '../../exchange/outer/settings.ts';
import type { Content } from '../../exchange/protocol/frame.ts';
import type { CoordinatorMessage } from '../../exchange/protocol/messages.ts';
import { MODEL_AWAITED } from '../../exchange/protocol/refusal.ts';
import { refusalSubcode } from '../../exchange/protocol/released-sentences.ts';
import { onlyPyTorch } from '../../exchange/protocol/run-file/external.ts';
import { HelioError } from '../../util/errors.ts';
import { hasUsedUpRanges } from './assigned-work.ts';
import { holding, holdsUntilMs, isRoundOver, stepped } from './fragment-clock.ts';
import { finishJoining, onAdmitted, onChallenge, onWelcome, prepared, takeFull } from './joining.ts';
import { begin, changeRanges, contribute, KEEP_ALL, opened, reportDue, writeAll } from './rounds.ts';
import type {
  Activity,
  FragmentCursor,
  Global,
  InboundMessage,
  IslandEvent,
  IslandState,
  OrderedMessage,
} from './state.ts';
import { handlerFor, type IslandTransition, malformedMessage, noSuchFragment } from './transition.ts';

/** Whether to train a step or wait at `nowMs`. The returned state records when the wait began. */
export function activity(
  state: IslandState,
  nowMs: number,
): { readonly state: IslandState; readonly activity: Activity } {
  const hold = (untilMs: number): Activity => ({ kind: 'hold', untilMs });
  if (!state.training || state.work === null || state.rest !== null || state.isResuming === true)
    return { state, activity: hold(Number.POSITIVE_INFINITY) };
  const { outer, isBudgeted = false } = state.work;
  // A secure sum can wait a long time for a site, and DP-SGD pays for each step, so neither trains past the round.
  if ((isBudgeted || outer.secureAggregation !== undefined) && isRoundOver(state.clocks, outer))
    return { state, activity: hold(Number.POSITIVE_INFINITY) };
  if (state.clocks.some(hasUsedUpRanges)) return { state, activity: hold(Number.POSITIVE_INFINITY) };
  const clocks = holding(state.clocks, outer, nowMs);
  const untilMs = holdsUntilMs(clocks, outer, nowMs, state.link === 'joined');
  return { state: { ...state, clocks }, activity: untilMs === null ? { kind: 'step' } : hold(untilMs) };
}

/** Applies an event. Events and messages that belong to an optional feature go to that feature's handler. */
export function onEvent(turn: IslandTransition, event: IslandEvent): void {
  switch (event.kind) {
    case 'connected':
      turn.update({ link: 'joining', awaited: null, places: [] });
      for (const feature of turn.features) feature.onConnected?.(turn);
      return;
    case 'lost':
      // Drop queued requests, which the coordinator repeats after reconnecting. Only `stop` is final.
      return turn.update({
        link: 'lost',
        awaited: null,
        later: turn.state.later.filter(({ word }) => word.kind === 'stop'),
      });
    case 'told':
      return onMessage(turn, event.message);
    case 'received':
      return onTransfer(turn, event.content);
    case 'prepared':
      return prepared(turn, event);
    case 'opened':
      opened(turn, event.content);
      return handleQueued(turn);
    case 'stepped': {
      const { clocks, place, stepMs } = turn.state;
      const { steps = 1, tokens } = event;
      const smooth = stepMs === 0 ? event.stepMs : 0.8 * stepMs + 0.2 * event.stepMs;
      turn.update({ clocks: clocks.map((c) => stepped(c, tokens, steps)), place: place + steps, stepMs: smooth });
      writeAll(turn);
      for (const feature of turn.features) feature.onStep?.(turn);
      return reportDue(turn);
    }
    default:
      return toFeature(turn, 'events', event);
  }
}

function toFeature(turn: IslandTransition, table: 'events' | 'messages', input: IslandEvent | InboundMessage): void {
  const tables = turn.features.map((feature) => feature[table]);
  handlerFor<(turn: IslandTransition, input: unknown) => void>(tables, input.kind)(turn, input);
}

function onMessage(turn: IslandTransition, message: InboundMessage): void {
  switch (message.kind) {
    case 'challenge':
      return onChallenge(turn, message);
    case 'standing':
      return turn.effect({ kind: 'say', sentence: describeStatus(message) });
    case 'admitted':
      return onAdmitted(turn, message);
    // The connection handles heartbeats and slices.
    case 'alive':
    case 'upload-urls':
    case 'download-begin':
    case 'download-slice':
      return;
    case 'place':
      return turn.update({ places: withPlace(turn.state.places, message) });
    case 'paused':
      turn.update({ training: false });
      return turn.effect({ kind: 'say', sentence: 'the host paused the run; training will resume automatically' });
    case 'welcome':
      return onWelcome(turn, message);
    case 'refused': {
      const { code, what, remedy } = message;
      if (code === MODEL_AWAITED) throw onlyPyTorch();
      const subcode = refusalSubcode(message);
      if (subcode !== undefined) throw new HelioError('HELIO-4003', what, remedy, { subcode });
      const known = code === 'HELIO-4005' || code === 'HELIO-4006' ? code : 'HELIO-4003';
      const also = code === known ? '' : ` (${code})`;
      throw new HelioError(known, `The coordinator refused this island${also}: ${what}`, remedy);
    }
    case 'lease':
    case 'start':
    case 'wait':
    case 'relieve':
    case 'released':
    case 'pull':
    case 'evaluate':
    case 'checkpoint':
    case 'stop':
      turn.update({ later: [...turn.state.later, { after: turn.state.arrived, word: message }] });
      return handleQueued(turn);
    default:
      return toFeature(turn, 'messages', message);
  }
}

/** Handles queued messages once the fragments that preceded them are decoded. */
function handleQueued(turn: IslandTransition): void {
  for (
    let next = turn.state.later[0];
    next !== undefined && next.after <= turn.state.opened;
    next = turn.state.later[0]
  ) {
    turn.update({ later: turn.state.later.slice(1) });
    handleOrdered(turn, next.word);
  }
}

function handleOrdered(turn: IslandTransition, word: OrderedMessage): void {
  switch (word.kind) {
    case 'lease':
      return changeRanges(turn, word);
    case 'pull':
      return contribute(turn, word);
    case 'evaluate':
      return turn.effect({ kind: 'evaluate', message: word });
    case 'checkpoint':
      return turn.effect({ kind: 'save', checkpoint: word.checkpoint, clocks: turn.state.clocks });
    case 'stop':
      return turn.effect({ kind: 'end', reason: word.reason });
    case 'start':
      return begin(turn);
    case 'wait':
      return turn.update({ training: false });
    default:
      return toFeature(turn, 'messages', word);
  }
}

function onTransfer(turn: IslandTransition, content: Content): void {
  const { awaited } = turn.state;
  switch (content.kind) {
    case 'preparation':
    case 'base':
      if (awaited !== null) turn.update({ awaited: { ...awaited, [content.kind]: false } });
      return finishJoining(turn);
    case 'global':
      if (!isWanted(turn.state, content)) return;
      if (awaited === null || !awaited.fragments.includes(content.fragment))
        return takeForEvaluation(turn, { ...content, ...placeFor(turn, content) });
      turn.update({ awaited: { ...awaited, fragments: awaited.fragments.filter((f) => f !== content.fragment) } });
      takeFull(turn, { ...content, ...placeFor(turn, content) });
      return finishJoining(turn);
    case 'merged':
      if (turn.state.clocks[content.fragment] === undefined) throw noSuchFragment(content.fragment);
      requireBase(turn, content);
      turn.update({
        arrived: turn.state.arrived + 1,
        came: turn.state.came.with(content.fragment, content.version),
      });
      return turn.effect({ kind: 'open', content: { ...content, ...placeFor(turn, content) } });
    case 'contribution':
    case 'sum':
      throw malformedMessage('sent an update, which only islands send');
  }
}

/** Maximum buffered `place` messages per fragment. Each announces the round and length for an upcoming version. */
const MAX_PLACES = 3;

function withPlace(places: IslandState['places'], place: FragmentCursor): IslandState['places'] {
  const before = places[place.fragment] ?? [];
  const changed = [...places];
  changed[place.fragment] = [place, ...before.filter(({ version }) => version !== place.version)].slice(0, MAX_PLACES);
  return changed;
}

/** Throws if a merged fragment arrives as a delta, but the island lacks the immediately preceding version. */
function requireBase(
  { state }: IslandTransition,
  { fragment, version, form }: Content & { readonly kind: 'merged' },
): void {
  if (form !== 'update' || state.came[fragment] === version - 1) return;
  throw malformedMessage(
    `sent a delta against version ${version - 1} of fragment ${fragment}, but this island has version ${state.came[fragment]}`,
  );
}

/**
 * Handles an unrequested full fragment: the island missed its merge and is about to evaluate it. It becomes the latest
 * version, but training and the current round continue from the local parameters.
 */
function takeForEvaluation(turn: IslandTransition, content: Global): void {
  const { fragment, version } = content;
  const { newest, came, place } = turn.state;
  turn.update({ newest: newest.with(fragment, content), came: came.with(fragment, version) });
  turn.effect({ kind: 'show', content });
  turn.effect({ kind: 'take', fragment, keep: KEEP_ALL, place });
}

/** Whether a full fragment is needed for joining or is newer than the island's version. */
export const isWanted = (
  { awaited, came }: Pick<IslandState, 'awaited' | 'came'>,
  { fragment, version }: Pick<Global, 'fragment' | 'version'>,
): boolean => awaited?.fragments.includes(fragment) === true || version > (came[fragment] ?? Number.POSITIVE_INFINITY);

/** Finds the `place` message, which gives this island's round number and round length for a fragment version. */
function placeFor(turn: IslandTransition, { fragment, version }: Pick<FragmentCursor, 'fragment' | 'version'>) {
  const place = turn.state.places[fragment]?.find((each) => each.version === version);
  if (place === undefined)
    throw malformedMessage(`sent version ${version} of fragment ${fragment} without its place message`);
  const { kind: _, fragment: __, version: ___, overlapSteps = 0, dataLead, ...terms } = place;
  const isOverlapped = overlapSteps > 0 && isPlainRounds(turn.state.work!.outer);
  return { ...terms, ...(isOverlapped ? { overlapSteps } : {}), ...(dataLead ? { dataLead } : {}) };
}

/** A host may suggest only a `heliotrope` command, so that it cannot make the owner run anything else. */
const OUR_COMMAND = /^heliotrope( [\w./:=@-]+)+$/;

const describeStatus = ({ state, reason, next, fix }: CoordinatorMessage & { readonly kind: 'standing' }): string =>
  `${state}: ${next?.what ?? reason.replaceAll('-', ' ')}${fix !== null && OUR_COMMAND.test(fix) ? ` · ${fix}` : ''}`;
