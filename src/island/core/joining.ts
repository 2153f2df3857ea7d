/** State transitions for joining a run: challenge, admission, welcome, model download, preparation, ready. */

import { isAsynchronous } from '../../exchange/outer/round-properties.ts';
import { countFragments } from '../../exchange/outer/shared-momentum.ts';
import type { CoordinatorMessage } from '../../exchange/protocol/messages.ts';
import { onlyPyTorch } from '../../exchange/protocol/run-file/external.ts';
import { hasBaseFile } from '../../exchange/protocol/run-file/requirements.ts';
import { agreedVersion, OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../exchange/protocol/versions.ts';
import { HelioError } from '../../util/errors.ts';
import { restoredRanges, withRanges } from './assigned-work.ts';
import { received, withOverlap } from './fragment-clock.ts';
import { KEEP_NONE } from './rounds.ts';
import type { Global, IslandEvent, IslandState, Welcome } from './state.ts';
import { type IslandTransition, malformedMessage } from './transition.ts';

const OWN_VERSIONS = { protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL };

/** Refuses to sign a reconnection challenge for any run other than the one that the island joined. */
function requireSameRun({ work }: IslandState, run: string): void {
  if (work === null || work.run === run) return;
  throw new HelioError(
    'HELIO-4003',
    `This address now hosts run ${run}, but this island belongs to run ${work.run}.`,
    'Join again to take part in the new run.',
  );
}

export function onChallenge(
  turn: IslandTransition,
  message: CoordinatorMessage & { readonly kind: 'challenge' },
): void {
  const { protocol, oldest = protocol, nonce, run, model, secure } = message;
  agreedVersion(OWN_VERSIONS, { protocol, oldest }, 'coordinator');
  if (model === 'external' && turn.state.ownLoop === undefined) throw onlyPyTorch();
  if (run === undefined) throw malformedMessage('did not say which run it hosts');
  requireSameRun(turn.state, run);
  turn.effect({ kind: 'hello', nonce, run, ...(secure === true ? { secure } : {}) });
}

export function onAdmitted(turn: IslandTransition, { run }: CoordinatorMessage & { readonly kind: 'admitted' }): void {
  const { prepared, clocks, newest } = turn.state;
  requireSameRun(turn.state, run);
  const holds = prepared ? clocks.map(({ version, round }, i) => ({ version, round, newest: newest[i]!.version })) : [];
  turn.effect({ kind: 'resume', run: prepared ? run : null, holds });
}

export function onWelcome(turn: IslandTransition, welcome: Welcome): void {
  const { link, prepared } = turn.state;
  if (link !== 'joining' || turn.state.awaited !== null) throw malformedMessage('sent a second welcome message');
  const { outer } = welcome.job;
  const withBase = hasBaseFile(welcome.job);
  for (const feature of turn.features) feature.onWelcome?.(turn, welcome);
  if (welcome.fragments.some((fragment) => fragment >= countFragments(outer)))
    throw malformedMessage(`announced fragment ${Math.max(...welcome.fragments)} of ${countFragments(outer)}`);
  const { thriftyCodecs } = welcome.manifest;
  const addsNoise = turn.state.ownLoop?.addsNoise === true || welcome.job.inner?.differentialPrivacy !== undefined;
  const budgeted = addsNoise ? ({ isBudgeted: true } as const) : {};
  turn.update({
    work: { run: welcome.run, outer, ...budgeted, ...(thriftyCodecs === undefined ? {} : { thriftyCodecs }) },
    awaited: { welcome, preparation: !prepared, base: !prepared && withBase, fragments: welcome.fragments },
  });
  finishJoining(turn);
}

/** Records a fragment downloaded while joining. If the trainer is not set up yet, all fragments are loaded later. */
export function takeFull(turn: IslandTransition, content: Global): void {
  const { fragment, version, round, stepsUntilDue } = content;
  const clocks = [...turn.state.clocks];
  clocks[fragment] = withRanges(
    withOverlap(received(version, round + 1, stepsUntilDue), content.overlapSteps),
    content,
  );
  const newest = [...turn.state.newest];
  newest[fragment] = content;
  const came = [...turn.state.came];
  came[fragment] = version;
  turn.update({ clocks, newest, came, place: placeAfter(turn.state, content) });
  if (!turn.state.prepared) return;
  turn.effect({ kind: 'reset', content });
  turn.effect({ kind: 'take', fragment, keep: KEEP_NONE, place: turn.state.place });
}

/** The position in the schedule and the data after downloading a fragment. */
function placeAfter({ work, place, newest, awaited }: IslandState, { fragment, runStep, ranges }: Global): number {
  // Another island has repeated the steps that this one lost, so the run's one data order continues at `runStep`.
  if (work!.outer.handOver === true || ranges !== undefined) return runStep;
  // The host accepts committed steps only on the data that it assigned.
  if (awaited?.welcome.commits === true) return runStep;
  const isRolledBack = runStep < (newest[fragment]?.runStep ?? 0);
  if (!isRolledBack) return Math.max(place, runStep);
  const reloaded = newest.filter((_, other) => other !== fragment && awaited?.fragments.includes(other) !== true);
  return Math.max(runStep, ...reloaded.map((each) => each.runStep));
}

/** Once all downloads are complete, a reconnecting island is ready and a new island starts preparing. */
export function finishJoining(turn: IslandTransition): void {
  const { awaited, prepared } = turn.state;
  if (awaited === null || isIncomplete(awaited)) return;
  if (prepared) becomeReady(turn, null);
  else turn.effect({ kind: 'prepare', welcome: awaited.welcome });
}

const isIncomplete = ({ preparation, base, fragments }: NonNullable<IslandState['awaited']>): boolean =>
  preparation || base || fragments.length > 0;

export function prepared(
  turn: IslandTransition,
  { restored, clocks, place, examples, otherKeyRounds }: IslandEvent & { readonly kind: 'prepared' },
): void {
  const { clocks: before, place: runStep, work } = turn.state;
  // A checkpoint from before a rollback is ahead of the run. DP-SGD never repeats a step, and asynchronous islands lead.
  const isRewound = clocks === null && place > runStep && work!.isBudgeted !== true && !isAsynchronous(work!.outer);
  turn.update({
    prepared: true,
    ...(examples === undefined ? {} : { examples }),
    ...(otherKeyRounds ? { otherKeyRounds } : {}),
    place: isRewound ? runStep : place,
    // Restore step and token counts from the checkpoint, but keep the round length that the coordinator set.
    clocks:
      clocks === null
        ? before
        : clocks.map((c, i) => ({
            ...before[i]!,
            steps: c.steps,
            tokens: c.tokens,
            ...(before[i]!.lease && { lease: restoredRanges(c, place) }),
          })),
  });
  if (isRewound) turn.effect({ kind: 'take', fragment: 0, keep: KEEP_NONE, place: runStep });
  const { awaited } = turn.state;
  // If the island reconnected meanwhile, the new welcome's downloads may still be incomplete.
  if (awaited !== null && !isIncomplete(awaited)) becomeReady(turn, restored);
}

function becomeReady(turn: IslandTransition, restored: string | null): void {
  turn.update({ link: 'joined', awaited: null });
  const { examples, otherKeyRounds } = turn.state;
  const counts = { ...(examples === undefined ? {} : { examples }), ...(otherKeyRounds ? { otherKeyRounds } : {}) };
  turn.effect({ kind: 'send', message: { kind: 'ready', restored, ...counts } });
  for (const feature of turn.features) feature.onReady?.(turn);
}
