import { expect, it } from 'vitest';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import type { Effect, Event } from '../../../src/coordinator/core/events.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { transition } from '../../../src/coordinator/state-machine.ts';
import { encodeNumbers } from '../../../src/exchange/outer/codecs/numbers.ts';
import type { OuterSettings } from '../../../src/exchange/outer/settings.ts';
import { upCodecsOf } from '../../../src/exchange/outer/up-codecs.ts';
import { FRAGMENT } from '../hosted.ts';
import { settingsFor } from '../world.ts';

/** Late updates when relays or peers aggregate between the end of a pull and the merge. */

const NAMES = ['a', 'b', 'late'];
const RELAYED = { relay: 'lisbon' };

function run(outer: Partial<OuterSettings> = {}) {
  const usual = settingsFor(
    { innerSteps: 10, upCodec: 'int4', ...outer },
    { expectedIslands: 3, steps: 1_000, leaseMs: 5_000, evaluation: { everyMerges: 99, parts: 0 } },
  );
  const settings = { ...usual, upCodecs: upCodecsOf(usual.outer, [FRAGMENT]) };
  let [state, nowMs] = [initialState(settings), 0];
  const effects: Effect[] = [];
  const tell = (event: Event, afterMs = 0): readonly Effect[] => {
    nowMs += afterMs;
    const outcome = transition(settings, state, event, nowMs);
    state = outcome.state;
    effects.push(...outcome.effects);
    return outcome.effects;
  };
  for (const island of NAMES) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
  for (const island of NAMES) tell({ kind: 'ready', island, restored: null });
  return {
    tell,
    /** @returns the islands that are pulled */
    allDue: (version: number) =>
      NAMES.flatMap((island) => tell({ kind: 'due', island, fragment: 0, version, slackMs: 0 }, 10))
        .flatMap((effect) => (effect.kind === 'send' && effect.message.kind === 'pull' ? [effect.island] : []))
        .toSorted(),
    handIn(islands: readonly string[], version: number, where: object = {}): void {
      const work = { fragment: 0, version, round: version + 1, steps: 10, tokens: 100, length: 1 };
      for (const island of islands) tell({ kind: 'contributed', island, ...work, ...where });
    },
    wait: () => tell({ kind: 'tick' }, 6_000),
    summed: (lost: readonly string[] = []) =>
      tell({ kind: 'summed', fragment: 0, session: effects.findLast((each) => each.kind === 'sum')!.session, lost }),
    merged: () =>
      effects.flatMap((each) => (each.kind === 'merge' ? [each.contributions.map(({ island }) => island).join()] : [])),
  };
}

it('an update that arrives while relays sum enters the next merge', () => {
  const { allDue, handIn, wait, summed, merged } = run();
  allDue(0);
  handIn(['a', 'b'], 0, RELAYED);
  wait();
  handIn(['late'], 0);
  summed();
  wait();
  allDue(1);
  handIn(['a', 'b'], 1);
  expect(merged()).toEqual(['a,b', 'a,b,late']);
});

it('an island whose relay delivered no sum is pulled for the next merge', () => {
  const { allDue, handIn, wait, summed } = run();
  allDue(0);
  handIn(['a', 'b'], 0);
  handIn(['late'], 0, RELAYED);
  summed(['late']);
  wait();
  expect(allDue(1)).toEqual(NAMES);
});

it('a late update that was lost with its relay is not requested in a sum', () => {
  const { tell, allDue, handIn, wait, merged } = run();
  allDue(0);
  handIn(['a', 'b'], 0);
  wait();
  handIn(['late'], 0, RELAYED);
  tell({ kind: 'left', island: 'late', reason: 'its relay is gone' });
  wait();
  allDue(1);
  handIn(['a', 'b'], 1);
  expect(merged()).toEqual(['a,b', 'a,b']);
});

it('an island whose offer came too late is pulled again', () => {
  const { tell, allDue, handIn, wait } = run({ topology: 'butterfly' });
  for (const island of NAMES) tell({ kind: 'reachable', island, reach: 'open' });
  allDue(0);
  handIn(['a', 'b'], 0, { isOffered: true });
  wait();
  tell({ kind: 'reduced', fragment: 0, version: 0, lost: [] });
  wait();
  expect(allDue(1)).toEqual(NAMES);
});

it('a late update in a fallback codec survives a butterfly merge', () => {
  const aggregation = new Aggregation([FRAGMENT], settingsFor({ upCodec: 'int4', topology: 'butterfly' }).outer, {});
  const update = [2, -2, 2, 2, -2, 2];
  aggregation.contribute(0, 'late', {
    form: 'update',
    codec: 'sign',
    payload: encodeNumbers('sign', Float32Array.from(update)),
  });
  aggregation.mergeReduced(0, [], ['late']);
  expect([...aggregation.mergeReduced(0, [{ island: 'late', scale: 1 }]).delta]).toEqual(update);
});

it('overlapping merges do not postpone a stop', () => {
  const { tell, allDue, handIn } = run({ fragments: 2 });
  allDue(0);
  tell({ kind: 'stop-requested' });
  for (const island of NAMES) tell({ kind: 'due', island, fragment: 1, version: 0, slackMs: 0 }, 100);
  handIn(NAMES, 0);
  const effects = NAMES.flatMap((island) => tell({ kind: 'saved', island, checkpoint: '000001' }));
  expect(effects.at(-1)).toMatchObject({ kind: 'end', status: 'interrupted' });
});

it('an offer cannot be a late update', () => {
  const { allDue, handIn, wait, merged } = run({ topology: 'butterfly' });
  allDue(0);
  handIn(['a', 'b'], 0);
  wait();
  handIn(['late'], 0, { isOffered: true });
  wait();
  allDue(1);
  handIn(['a', 'b'], 1);
  expect(merged()).toEqual(['a,b', 'a,b']);
});

it('an island that repeatedly uploads no steps is no longer awaited', () => {
  const { allDue, handIn, wait, merged } = run();
  for (const version of [0, 1, 2, 3]) {
    wait();
    allDue(version);
    handIn(['a', 'b'], version);
    handIn(['late'], version, { steps: 0, tokens: 0 });
  }
  expect(merged()).toEqual(['a,b,late', 'a,b,late', 'a,b,late', 'a,b']);
});

it('a due report for the previous version does not count, even if stale updates do', () => {
  const { allDue, handIn, wait } = run({ maxStaleness: 2 });
  allDue(0);
  handIn(NAMES, 0);
  wait();
  expect(allDue(0)).toEqual([]);
  expect(allDue(1)).toEqual(NAMES);
});
