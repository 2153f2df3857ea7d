import { expect, it } from 'vitest';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import type { Effect, Event } from '../../src/coordinator/core/events.ts';
import { initialState } from '../../src/coordinator/core/phases.ts';
import { react } from '../../src/coordinator/state-machine.ts';
import { encodeNumbers } from '../../src/outer/codecs/numbers.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { upCodecsOf } from '../../src/outer/up-codecs.ts';
import { FRAGMENT } from './hosted.ts';
import { settingsFor } from './world.ts';

/** Late updates, where something lies between the end of a merge's wait and the merge: sums of relays, or of islands. */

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
    const outcome = react(settings, state, event, nowMs);
    state = outcome.state;
    effects.push(...outcome.effects);
    return outcome.effects;
  };
  for (const island of NAMES) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
  for (const island of NAMES) tell({ kind: 'ready', island, restored: null });
  return {
    tell,
    /** @returns who is asked */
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

it('an update that comes while relays add up is in the next merge', () => {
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

it('an island whose relay gave no sum is asked for the next merge', () => {
  const { allDue, handIn, wait, summed } = run();
  allDue(0);
  handIn(['a', 'b'], 0);
  handIn(['late'], 0, RELAYED);
  summed(['late']);
  wait();
  expect(allDue(1)).toEqual(NAMES);
});

it('no sum is asked for of a late update that went with its relay', () => {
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

it('an island whose offer came too late is asked again', () => {
  const { tell, allDue, handIn, wait } = run({ topology: 'butterfly' });
  for (const island of NAMES) tell({ kind: 'reachable', island, reach: 'open' });
  allDue(0);
  handIn(['a', 'b'], 0, { isOffered: true });
  wait();
  tell({ kind: 'reduced', fragment: 0, version: 0, lost: [] });
  wait();
  expect(allDue(1)).toEqual(NAMES);
});

it('a late update in a smaller codec outlasts a merge that islands added up', () => {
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

it('a stop is not put off by merges that overlap: no other begins', () => {
  const { tell, allDue, handIn } = run({ fragments: 2 });
  allDue(0);
  tell({ kind: 'stop-requested' });
  for (const island of NAMES) tell({ kind: 'due', island, fragment: 1, version: 0, slackMs: 0 }, 100);
  handIn(NAMES, 0);
  const effects = NAMES.flatMap((island) => tell({ kind: 'saved', island, checkpoint: '000001' }));
  expect(effects.at(-1)).toMatchObject({ kind: 'end', status: 'interrupted' });
});

it('an offer is no late update: nobody could ask for it later', () => {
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

it('an island that hands in no step, merge after merge, is waited for no more', () => {
  const { allDue, handIn, wait, merged } = run();
  for (const version of [0, 1, 2, 3]) {
    wait();
    allDue(version);
    handIn(['a', 'b'], version);
    handIn(['late'], version, { steps: 0, tokens: 0 });
  }
  expect(merged()).toEqual(['a,b,late', 'a,b,late', 'a,b,late', 'a,b']);
});

it('who was due for the last merge is not for the next one, also where old work counts', () => {
  const { allDue, handIn, wait } = run({ maxStaleness: 2 });
  allDue(0);
  handIn(NAMES, 0);
  wait();
  expect(allDue(0)).toEqual([]);
  expect(allDue(1)).toEqual(NAMES);
});
