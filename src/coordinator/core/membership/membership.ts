import { sendsWhole } from '../../../exchange/outer/settings.ts';
import type { Progress } from '../../../exchange/protocol/messages.ts';
import type { Reason } from '../../../exchange/protocol/status.ts';
import type { Event } from '../events.ts';
import { barringSuspension, changeConduct, conductOf, usesTaken } from '../faults/index.ts';
import type { Conduct } from '../faults/state.ts';
import { startingAt, UNKNOWN_PACE } from '../merge/claims.ts';
import { forgetLate } from '../merge/late-updates.ts';
import { emptyMap, entryOf, has, withEntry } from '../persistent-map.ts';
import { isFreshEnough } from '../schedule/schedule.ts';
import type { Island, KnownRelay, LocalFragmentState, RunState } from '../state.ts';
import type { Transition } from '../transition.ts';
import { releaseEvaluation } from '../validation/evaluation.ts';
import { assignWork, revokeWork } from '../work/assign-work.ts';
import { assignedWorkOf } from '../work/work-ledger.ts';
import { disconnectWhileAway } from './absence.ts';
import { allIslands, countOf, islandOf, mapIslands } from './roster.ts';
import { abandonedShard, freeShard, MAX_SCANNED_ISLANDS } from './shards.ts';

/** Maximum islands per run, including those that left, unless the run expects more. */
const MAX_ISLANDS = 32_000;

/** How many more names a run can take. A departed island keeps its name, because blame and totals refer to it. */
export const freeNames = ({ islands }: Pick<RunState, 'islands'>, maxIslands = MAX_ISLANDS): number =>
  maxIslands - islands.all.size;

export const isConnected = ({ status, rest }: Island): boolean =>
  status !== 'gone' && (status !== 'away' || rest?.connected === true);

/** All connected islands, including those still joining. */
export const connectedIslands = (state: RunState): readonly Island[] => allIslands(state.islands).filter(isConnected);

/** An island's key is banned after this many protocol errors, such as malformed frames or wrong signatures. */
const MAX_OFFENCES = 3;

/** An island that asks to join. `invitation` is null if the island may be known, or the host approved it. */
export interface JoinCandidate {
  readonly island: string;
  readonly key: string;
  readonly invitation: { readonly id: string; readonly uses: number } | null;
}

export interface JoinRejection {
  readonly code: 'HELIO-4003' | 'HELIO-4005';
  readonly what: string;
  readonly remedy: string;
}

/** Whether the run has a public key for this island name. A run moved to another host may have dropped its keys. */
export const isKnown = ({ islands }: Pick<RunState, 'islands'>, name: string): boolean =>
  (islandOf(islands, name)?.key ?? '') !== '';

/** Why an island may not join, or null. Checked at handshake and at joining, as invitations can be revoked between. */
export function joinRejection(
  state: Pick<RunState, 'islands' | 'banned' | 'revoked' | 'suspended' | 'fragments'>,
  { island: name, key, invitation }: JoinCandidate,
  maxIslands = MAX_ISLANDS,
  run?: string,
): JoinRejection | null {
  const { islands, banned, revoked = {} } = state;
  const offence = entryOf(banned, key);
  if (offence !== undefined)
    return {
      code: 'HELIO-4005',
      what: `The island ${name} was banned from this run: ${offence}`,
      // A ban applies to the island's key, so the host can admit the same machine with a new key.
      remedy: "Ask the run's host for a new invitation, and join with a different --name and --state.",
    };
  const [barred, suspension] = barringSuspension(state, name, key, invitation) ?? [];
  if (suspension !== undefined) return suspensionNotice(run, barred!, suspension.reason, name);
  const refused = (what: string, remedy: string): JoinRejection => ({ code: 'HELIO-4003', what, remedy });
  const named = islandOf(islands, name);
  if (named !== undefined && isKnown(state, name)) {
    if (named.key !== key)
      return refused(
        `The name ${name} belongs to another island of this run.`,
        'Join with a different --name, or with the --state folder that this island used before.',
      );
    if (named.sentAway !== true) return null;
    return refused(
      'The host has revoked the invitation that this island joined with.',
      'Ask the host for a new invitation, and join with a different --name.',
    );
  }
  if (named === undefined && freeNames(state, maxIslands) <= 0)
    return refused(
      `The run has reached its limit of ${maxIslands} islands.`,
      'Rejoin under the name of an island that has left.',
    );
  if (invitation === null) return null;
  if (Object.hasOwn(revoked, invitation.id))
    return refused('The host has revoked this invitation.', 'Ask the host for a new one.');
  // The islands that have left take at most half of the names that other invitations have not taken.
  const minLeft = countOf(islands.byInvitation, invitation.id) - islands.training.size - islands.away.size;
  if (named === undefined && minLeft >= freeNames(state, maxIslands))
    return refused(
      'Too many islands have joined with this invitation and left again.',
      'Rejoin with the --name and --state of an earlier island, or ask the host for a new invitation.',
    );
  if (usesTaken(state, invitation, key) < invitation.uses) return null;
  return refused(
    `The invitation is used up: its limit was ${invitation.uses}.`,
    'Ask the host for another: `heliotrope invite`.',
  );
}

const suspensionNotice = (
  run: string | undefined,
  suspended: string,
  reason: string,
  name = suspended,
): JoinRejection => ({
  code: 'HELIO-4005',
  what: `The island ${suspended}${name === suspended ? '' : `, whose key or invitation ${name} uses,`} is suspended from this run: ${reason}.`,
  remedy: `Check its data, training code and hardware. Then ask the run's owner to readmit it: \`heliotrope admit ${run ?? 'RUN'} ${suspended}\`.${name === suspended ? '' : ' Another machine needs a new invitation.'}`,
});

/** Tells the islands that this event has suspended why, and disconnects them. */
export function dismissSuspended(tx: Transition): void {
  for (const effect of [...tx.effects]) {
    if (effect.kind !== 'record' || effect.record.kind !== 'suspension') continue;
    const { island, reason } = effect.record;
    if (tx.islandOf(island).status === 'gone') continue;
    tx.send(island, { kind: 'refused', ...suspensionNotice(tx.settings.open?.name, island, reason) });
    leave(tx, island, 'suspended', 'suspended');
    tx.effect({ kind: 'disconnect', island });
  }
}

/** Admits a new or returning island. It replaces any open connection under the same name. */
export function admit(tx: Transition, event: Event & { readonly kind: 'joined' }): void {
  const { island: name, key, invitation, holds, evaluates, masking, role } = event;
  const objection = joinRejection(
    tx.state,
    event,
    Math.max(MAX_ISLANDS, tx.settings.expectedIslands),
    tx.settings.open?.name,
  );
  if (objection !== null) {
    tx.send(name, { kind: 'refused', ...objection });
    return tx.effect({ kind: 'disconnect', island: name });
  }
  const known = islandOf(tx.state.islands, name);
  const { fragments } = tx.state;
  const twins = tx.settings.outer.secureAggregation === undefined ? [] : islandsWithKey(tx.state, key);
  const before = known === undefined ? twins : [known, ...twins];
  const merged = fragments.map((_, index) => Math.max(0, ...before.map((each) => each.merged[index]!)));
  const sums = Math.max(0, ...before.map((each) => each.sums ?? 0));
  const follows = tx.state.work && event.follows;
  if (tx.state.work !== undefined && known?.follows !== follows && !hasPendingUpdate(tx.state, name))
    revokeWork(tx, name);
  // Only an island that follows ranges can be given other work without the model.
  const needsWork = tx.state.work !== undefined && follows !== 'ranges' && assignedWorkOf(tx.state, name) === undefined;
  const mayResume = !needsWork && known?.mustReload !== true;
  const kept = fragments.map((_, index) => mayResume && canResume(tx, index, holds[index], merged[index]!));
  const island: Island = {
    name,
    status: 'joining',
    key,
    invitation: isKnown(tx.state, name) ? known!.invitation : (invitation?.id ?? null),
    offences: known?.offences ?? 0,
    ...((tx.settings.open ?? known?.conduct) && { conduct: conductAtJoin(tx, known) }),
    evaluates: evaluates ?? true,
    lapses: known?.lapses ?? 0,
    shard: known?.shard ?? takeShard(tx, name),
    merged,
    // Restart the round timer of each fragment that the island reloads from the global model.
    paces: fragments.map((_, index) => {
      const pace = known?.paces[index] ?? UNKNOWN_PACE;
      return kept[index] ? pace : startingAt(pace, tx.nowMs);
    }),
    answerMs: known?.answerMs ?? null,
    missed: known?.missed ?? 0,
    overdue: known?.overdue ?? false,
    expected: kept,
    sent: fragments.map(({ version }, index) => (kept[index] ? holds[index]!.version : version)),
    shown: fragments.map(({ version }, index) => (kept[index] ? holds[index]!.newest : version)),
    due: fragments.map(() => null),
    ...(known?.status === 'away' && known.rest?.isOrdered !== true ? { wasPaused: true } : {}),
    // Progress counters restart with the island's process.
    ...(holds.length > 0 && known !== undefined
      ? { progress: known.progress, past: known.past }
      : { progress: null, past: known === undefined ? null : totalProgress(known) }),
    joins: (known?.joins ?? 0) + 1,
    ...sinceOf(known, event),
    ...(known?.energy === undefined ? {} : { energy: known.energy }),
    ...(known?.fellBehind === undefined ? {} : { fellBehind: known.fellBehind }),
    ...(known?.partMs === undefined ? {} : { partMs: known.partMs }),
    ...(sums === 0 ? {} : { sums }),
    ...(known?.otherKeyRounds === undefined ? {} : { otherKeyRounds: known.otherKeyRounds }),
    ...(known?.mayLackReports ? { mayLackReports: true } : {}),
    ...(known?.measured === undefined ? {} : { measured: known.measured }),
    ...(masking === undefined ? {} : { masking }),
    ...(role === undefined ? {} : { role }),
    ...(follows === undefined ? {} : { follows }),
  };
  tx.put(island);
  if (needsWork) assignWork(tx, [name]);
  // A request that was sent on the replaced connection may be lost.
  if (known !== undefined) releaseEvaluation(tx, name);
  const reason = known === undefined ? 'new' : holds.length > 0 ? 'connected again' : 'back';
  tx.record({ kind: 'island', island: name, status: 'joining', reason });
  tx.effect({
    kind: 'send-state',
    island: name,
    fresh: holds.length === 0,
    fragments: fragments.flatMap((_, index) => (kept[index] ? [] : [index])),
    state: tx.state,
  });
}

const conductAtJoin = ({ state }: Transition, known: Island | undefined): Conduct =>
  known === undefined ? { joinIndex: state.islands.all.size } : { ...conductOf(known), leaveIndex: undefined };

function hasPendingUpdate({ fragments }: RunState, name: string): boolean {
  const { stage, late = emptyMap } = fragments[0]!;
  return has(late, name) || ('arrived' in stage && has(stage.arrived, name));
}

/** Sites count rounds and privacy budget by key, so a site that returns under another name continues its counts. */
const islandsWithKey = ({ islands }: RunState, key: string): readonly Island[] =>
  key === '' ? [] : allIslands(islands).filter((island) => island.key === key);

/** The time of the first join; unknown for islands that joined under an earlier version. */
function sinceOf(known: Island | undefined, { atS }: Event & { readonly kind: 'joined' }): Pick<Island, 'sinceS'> {
  const sinceS = known === undefined ? atS : known.sinceS;
  return sinceS === undefined ? {} : { sinceS };
}

/**
 * Whether a returning island can keep its local state of a fragment: its work is unmerged, its base is recent enough,
 * and it can decode the next broadcast.
 */
function canResume(
  { settings, state }: Transition,
  index: number,
  held: LocalFragmentState | undefined,
  merged: number,
): boolean {
  const fragment = state.fragments[index]!;
  if (held === undefined || held.round <= merged || !isFreshEnough(settings, fragment, held.version)) return false;
  return held.newest === fragment.version || (sendsWhole(settings.outer) && held.newest <= fragment.version);
}

/** Counts a protocol error by an island. The third bans the island's key; with `bans`, the first does. */
export function recordViolation(tx: Transition, name: string, reason: string, bans = false): void {
  const { key, offences: before } = tx.islandOf(name);
  const offences = before + 1;
  const banned = bans || offences >= MAX_OFFENCES;
  tx.island(name, { offences });
  tx.record({ kind: 'offence', island: name, reason, offences, banned });
  if (!banned) return;
  tx.update({ banned: withEntry(tx.state.banned, key, reason) });
  leave(tx, name, `banned after ${offences} offence${offences === 1 ? '' : 's'}`, 'offences');
  tx.effect({ kind: 'disconnect', island: name });
}

/** Maximum relays remembered per run. A forgotten relay needs a valid invitation again. */
const MAX_RELAYS = 1_000;

export function rememberRelay(tx: Transition, relay: KnownRelay): void {
  const others = (tx.state.relays ?? []).filter(({ name }) => name !== relay.name);
  tx.update({ relays: [...others, relay].slice(-MAX_RELAYS) });
}

/** Revokes an invitation. Islands that joined with it stay, unless `islands` is set. */
export function revoke(tx: Transition, invitation: string, islands: boolean): void {
  tx.update({ revoked: { ...tx.state.revoked, [invitation]: true } });
  if (!islands) return;
  const { relays } = tx.state;
  if (relays !== undefined) tx.update({ relays: relays.filter((relay) => relay.invitation !== invitation) });
  // The same machine may also have joined under another name and invitation; that membership is unaffected.
  for (const { name, status } of allIslands(tx.state.islands).filter((island) => island.invitation === invitation)) {
    tx.island(name, { sentAway: true, left: 'invitation-revoked' });
    if (status === 'gone') continue;
    leave(tx, name, 'the host revoked its invitation', 'invitation-revoked');
    tx.effect({ kind: 'disconnect', island: name });
  }
}

/** Drops all island keys and invitations, for a run that moves to another host. */
export function forgetKeys(tx: Transition): void {
  const anonymous = { key: '', sentAway: false, invitation: null } as const;
  const islands = mapIslands(tx.state.islands, (island) => ({ ...island, ...anonymous }));
  tx.update({ islands: { ...islands, byInvitation: emptyMap }, revoked: {}, relays: [] });
}

export function leave(tx: Transition, name: string, reason: string, because: Reason): void {
  forgetLate(tx, name);
  if (disconnectWhileAway(tx, tx.islandOf(name), because)) return;
  tx.island(name, { status: 'gone', left: because });
  if (tx.settings.open !== undefined) changeConduct(tx, name, { leaveIndex: tx.state.islands.all.size });
  releaseEvaluation(tx, name);
  tx.record({ kind: 'island', island: name, status: 'gone', reason });
}

function takeShard(tx: Transition, name: string): number {
  const { islands } = tx.state;
  const shards = tx.settings.expectedIslands;
  const { shard, nextShard } = freeShard(islands, shards, name);
  tx.update({ islands: { ...islands, nextShard } });
  const isUnused = nextShard.fewest === 0;
  const mayHaveLost = islands.all.size > islands.training.size + islands.away.size;
  if (isUnused || !mayHaveLost || islands.all.size > MAX_SCANNED_ISLANDS) return shard;
  return abandonedShard(allIslands(islands), shards) ?? shard;
}

/** An island's counters, summed over all its connections. */
export function totalProgress({ progress, past }: Pick<Island, 'progress' | 'past'>): Progress | null {
  if (progress === null || past === null) return progress ?? past;
  return {
    ...(past.loggedWh === undefined ? {} : { loggedWh: past.loggedWh }),
    ...(past.unreported === undefined || progress.loggedWh !== undefined ? {} : { unreported: past.unreported }),
    ...progress,
    // ε already includes earlier processes, but is reported only after a step.
    ...(past.epsilon === undefined ? {} : { epsilon: Math.max(past.epsilon, progress.epsilon ?? 0) }),
    tokens: past.tokens + progress.tokens,
    skippedSteps: past.skippedSteps + progress.skippedSteps,
    computeS: past.computeS + progress.computeS,
    waitS: past.waitS + progress.waitS,
    exchangeS: past.exchangeS + progress.exchangeS,
    evaluateS: past.evaluateS + progress.evaluateS,
    cpuS: past.cpuS + progress.cpuS,
    peakMemoryBytes: Math.max(past.peakMemoryBytes, progress.peakMemoryBytes),
  };
}
