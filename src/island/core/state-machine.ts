import type { OuterSettings } from '../../outer/settings.ts';
import { countFragments } from '../../outer/shared-momentum.ts';
import type { Content } from '../../protocol/frame.ts';
import type { CoordinatorMessage } from '../../protocol/messages.ts';
import { MODEL_AWAITED } from '../../protocol/refusal.ts';
import { onlyPyTorch } from '../../protocol/run-file/external.ts';
import { agreedVersion, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../protocol/versions.ts';
import { HelioError } from '../../util/errors.ts';
import { ruled, sayAway } from '../features/energy/pause.ts';
import { meetRegion, met } from '../features/relay/feature.ts';
import { holding, holdsUntilMs, received, stepped } from './fragment-clock.ts';
import { begin, contribute, EVERYTHING, NOTHING, opened, reportDue, writeAll } from './rounds.ts';
import type { Activity, Global, IslandEffect, IslandEvent, IslandState, Place, Told, Welcome, Word } from './state.ts';
import { malformedMessage, noSuchFragment, Turn } from './transition.ts';

/**
 * The island's state machine: pure, with time as an argument. It returns effects, which a session (`runtime.ts`), the
 * simulator or a benchmark performs.
 */

/** @throws HelioError HELIO-4003 if the coordinator refuses the island, HELIO-4004 if it violates the protocol */
export function reactIsland(
  state: IslandState,
  event: IslandEvent,
): { readonly state: IslandState; readonly effects: readonly IslandEffect[] } {
  const turn = new Turn(state);
  accept(turn, event);
  return { state: turn.state, effects: turn.effects };
}

/** Whether to train a step or wait at `nowMs`. The returned state records when the wait began. */
export function activity(
  state: IslandState,
  nowMs: number,
): { readonly state: IslandState; readonly activity: Activity } {
  const hold = (untilMs: number): Activity => ({ kind: 'hold', untilMs });
  if (!state.training || state.work === null || state.rest !== null)
    return { state, activity: hold(Number.POSITIVE_INFINITY) };
  const { outer } = state.work;
  const clocks = holding(state.clocks, outer, nowMs);
  const untilMs = holdsUntilMs(clocks, outer, nowMs, state.link === 'joined');
  return { state: { ...state, clocks }, activity: untilMs === null ? { kind: 'step' } : hold(untilMs) };
}

function accept(turn: Turn, event: IslandEvent): void {
  switch (event.kind) {
    case 'connected':
      return turn.update({ link: 'joining', awaited: null, places: [], regionMerges: 1 });
    case 'lost':
      // Drop queued requests, which the coordinator repeats after reconnecting. Only `stop` is final.
      return turn.update({
        link: 'lost',
        awaited: null,
        later: turn.state.later.filter(({ word }) => word.kind === 'stop'),
      });
    case 'ruled':
      return ruled(turn, event.rest);
    case 'told':
      return onMessage(turn, event.message);
    case 'received':
      return onTransfer(turn, event.content);
    case 'prepared':
      return prepared(turn, event);
    case 'met':
      return met(turn, event.fragment, event.version);
    case 'opened':
      opened(turn, event.content);
      return handleQueued(turn);
    case 'stepped': {
      const { clocks, place, stepMs } = turn.state;
      const smooth = stepMs === 0 ? event.stepMs : 0.8 * stepMs + 0.2 * event.stepMs;
      turn.update({ clocks: clocks.map((c) => stepped(c, event.tokens)), place: place + 1, stepMs: smooth });
      writeAll(turn);
      meetRegion(turn);
      return reportDue(turn);
    }
  }
}

const OWN_VERSIONS = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL };

/** An island signs only for the run that it joined. */
function requireSameRun({ work }: IslandState, run: string): void {
  if (work === null || work.run === run) return;
  throw new HelioError(
    'HELIO-4003',
    `This address now hosts run ${run}, but this island belongs to run ${work.run}.`,
    'Join again to take part in the new run.',
  );
}

function onChallenge(turn: Turn, message: CoordinatorMessage & { readonly kind: 'challenge' }): void {
  const { protocol, oldest = protocol, nonce, run, model, secure } = message;
  agreedVersion(OWN_VERSIONS, { protocol, oldest }, 'coordinator');
  if (model === 'external') throw onlyPyTorch();
  if (run === undefined) throw malformedMessage('did not say which run it hosts');
  requireSameRun(turn.state, run);
  turn.effect({ kind: 'hello', nonce, run, ...(secure === true ? { secure } : {}) });
}

function onAdmitted(turn: Turn, { run }: CoordinatorMessage & { readonly kind: 'admitted' }): void {
  const { prepared, clocks, newest } = turn.state;
  requireSameRun(turn.state, run);
  const holds = prepared ? clocks.map(({ version, round }, i) => ({ version, round, newest: newest[i]!.version })) : [];
  turn.effect({ kind: 'resume', run: prepared ? run : null, holds });
}

function onMessage(turn: Turn, message: Told): void {
  switch (message.kind) {
    case 'challenge':
      return onChallenge(turn, message);
    case 'standing':
      return turn.effect({ kind: 'say', sentence: describeStatus(message) });
    case 'admitted':
      return onAdmitted(turn, message);
    // The connection handles heartbeats.
    case 'alive':
      return;
    // These messages are for the connection's butterfly exchange, or for relays.
    case 'missing':
    case 'reduce':
    case 'gather':
    case 'relaying':
    case 'payload':
    case 'sum':
      return;
    case 'place':
      return turn.update({ places: withPlace(turn.state.places, message) });
    case 'region':
      return turn.update({ regionMerges: message.merges });
    case 'receipt':
      return turn.effect({ kind: 'receipt', message });
    case 'plan':
      return turn.effect({ kind: 'planned', plan: message.plan });
    case 'show-moments':
      return turn.effect(message);
    case 'witness':
    case 'unmask':
      return turn.effect({ kind: 'unmask', message });
    case 'paused':
      turn.update({ training: false });
      return turn.effect({ kind: 'say', sentence: 'the host paused the run; training will resume automatically' });
    case 'welcome':
      return onWelcome(turn, message);
    case 'refused': {
      const { code, what, remedy } = message;
      if (code === MODEL_AWAITED) throw onlyPyTorch();
      const known = code === 'HELIO-4005' || code === 'HELIO-4006' ? code : 'HELIO-4003';
      const also = code === known ? '' : ` (${code})`;
      throw new HelioError(known, `The coordinator refused this island${also}: ${what}`, remedy);
    }
    default:
      turn.update({ later: [...turn.state.later, { after: turn.state.arrived, word: message }] });
      return handleQueued(turn);
  }
}

/** Handles queued messages once the fragments that preceded them are decoded. */
function handleQueued(turn: Turn): void {
  for (
    let next = turn.state.later[0];
    next !== undefined && next.after <= turn.state.opened;
    next = turn.state.later[0]
  ) {
    turn.update({ later: turn.state.later.slice(1) });
    handleOrdered(turn, next.word);
  }
}

function handleOrdered(turn: Turn, word: Word): void {
  switch (word.kind) {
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
  }
}

function onWelcome(turn: Turn, welcome: Welcome): void {
  const { link, prepared } = turn.state;
  if (link !== 'joining' || turn.state.awaited !== null) throw malformedMessage('sent a second welcome message');
  const { outer, model } = welcome.job;
  const withBase = model.lora !== undefined;
  requireAsSecure(turn.state, outer);
  if (welcome.fragments.some((fragment) => fragment >= countFragments(outer)))
    throw malformedMessage(`announced fragment ${Math.max(...welcome.fragments)} of ${countFragments(outer)}`);
  const { thriftyCodecs } = welcome.manifest;
  turn.update({
    work: { run: welcome.run, outer, ...(thriftyCodecs === undefined ? {} : { thriftyCodecs }) },
    awaited: { welcome, preparation: !prepared, base: !prepared && withBase, fragments: welcome.fragments },
  });
  finishJoining(turn);
}

/** Refuses a reconnection that would weaken secure aggregation or change the differential privacy settings. */
function requireAsSecure({ work }: IslandState, { secureAggregation, differentialPrivacy }: OuterSettings): void {
  const before = work?.outer;
  const masked = before?.secureAggregation;
  const isHidden =
    masked === undefined || (secureAggregation !== undefined && secureAggregation.minSites >= masked.minSites);
  const isShared = masked?.committee !== 'all' || secureAggregation?.committee === 'all';
  const isNoisy =
    JSON.stringify(before?.differentialPrivacy ?? differentialPrivacy) === JSON.stringify(differentialPrivacy);
  if (isHidden && isShared && isNoisy) return;
  const now = !isHidden
    ? `aggregated over at least ${secureAggregation?.minSites ?? 1} islands, not ${masked.minSites} as`
    : isShared
      ? 'with different privacy noise than'
      : 'that a subset of the islands can unmask, instead of only all islands together as';
  throw new HelioError(
    'HELIO-4011',
    `The coordinator requested updates ${now} when this island joined.`,
    'This island left the run without revealing anything. Ask the host for an explanation.',
  );
}

function onTransfer(turn: Turn, content: Content): void {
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

/** A `place` message precedes its fragment. This many are buffered per fragment. */
const MAX_PLACES = 3;

function withPlace(places: IslandState['places'], place: Place): IslandState['places'] {
  const before = places[place.fragment] ?? [];
  const changed = [...places];
  changed[place.fragment] = [place, ...before.filter(({ version }) => version !== place.version)].slice(0, MAX_PLACES);
  return changed;
}

/** A delta applies only to the immediately preceding version. */
function requireBase({ state }: Turn, { fragment, version, form }: Content & { readonly kind: 'merged' }): void {
  if (form !== 'update' || state.came[fragment] === version - 1) return;
  throw malformedMessage(
    `sent a delta against version ${version - 1} of fragment ${fragment}, but this island has version ${state.came[fragment]}`,
  );
}

/**
 * Handles an unrequested full fragment: the island missed its merge and is about to evaluate it. It becomes the latest
 * version, but training and the current round continue from the local parameters.
 */
function takeForEvaluation(turn: Turn, content: Global): void {
  const { fragment, version } = content;
  const { newest, came, place } = turn.state;
  turn.update({ newest: newest.with(fragment, content), came: came.with(fragment, version) });
  turn.effect({ kind: 'show', content });
  turn.effect({ kind: 'take', fragment, keep: EVERYTHING, place });
}

/** Whether a full fragment is needed for joining or is newer than the island's version. */
export const isWanted = (
  { awaited, came }: Pick<IslandState, 'awaited' | 'came'>,
  { fragment, version }: Pick<Global, 'fragment' | 'version'>,
): boolean => awaited?.fragments.includes(fragment) === true || version > (came[fragment] ?? Number.POSITIVE_INFINITY);

/** Looks up the `place` message that announced a version. */
function placeFor(turn: Turn, { fragment, version }: Pick<Place, 'fragment' | 'version'>) {
  const place = turn.state.places[fragment]?.find((onMessage) => onMessage.version === version);
  if (place === undefined)
    throw malformedMessage(`sent version ${version} of fragment ${fragment} without its place message`);
  const { stepsUntilDue, round } = place;
  return { stepsUntilDue, round };
}

/** A host may suggest only a `heliotrope` command, so that it cannot make the owner run anything else. */
const OUR_COMMAND = /^heliotrope( [\w./:=@-]+)+$/;

const describeStatus = ({ state, reason, next, fix }: CoordinatorMessage & { readonly kind: 'standing' }): string =>
  `${state}: ${next?.what ?? reason.replaceAll('-', ' ')}${fix !== null && OUR_COMMAND.test(fix) ? ` · ${fix}` : ''}`;

/** Accepts a full fragment while joining. Before preparation it is only recorded, and loaded later with the others. */
function takeFull(turn: Turn, content: Global): void {
  const { fragment, version, round, stepsUntilDue, runStep } = content;
  const clocks = [...turn.state.clocks];
  clocks[fragment] = received(version, round + 1, stepsUntilDue);
  const newest = [...turn.state.newest];
  newest[fragment] = content;
  const came = [...turn.state.came];
  came[fragment] = version;
  turn.update({ clocks, newest, came, place: Math.max(turn.state.place, runStep) });
  if (!turn.state.prepared) return;
  turn.effect({ kind: 'reset', content });
  turn.effect({ kind: 'take', fragment, keep: NOTHING, place: turn.state.place });
}

/** Once all downloads are complete, a reconnecting island is ready and a new island starts preparing. */
function finishJoining(turn: Turn): void {
  const { awaited, prepared } = turn.state;
  if (awaited === null || isIncomplete(awaited)) return;
  if (prepared) becomeReady(turn, null);
  else turn.effect({ kind: 'prepare', welcome: awaited.welcome });
}

const isIncomplete = ({ preparation, base, fragments }: NonNullable<IslandState['awaited']>): boolean =>
  preparation || base || fragments.length > 0;

function prepared(turn: Turn, { restored, clocks, place }: IslandEvent & { readonly kind: 'prepared' }): void {
  const before = turn.state.clocks;
  turn.update({
    prepared: true,
    place,
    // Restore the round's counters, but keep the due step that the coordinator set.
    clocks: clocks === null ? before : clocks.map((c, i) => ({ ...before[i]!, steps: c.steps, tokens: c.tokens })),
  });
  const { awaited } = turn.state;
  // If the island reconnected meanwhile, the new welcome's downloads may still be incomplete.
  if (awaited !== null && !isIncomplete(awaited)) becomeReady(turn, restored);
}

function becomeReady(turn: Turn, restored: string | null): void {
  turn.update({ link: 'joined', awaited: null });
  turn.effect({ kind: 'send', message: { kind: 'ready', restored } });
  if (turn.state.rest !== null) sayAway(turn, turn.state.rest);
}
