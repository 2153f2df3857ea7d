import type { FragmentClock } from '../../../src/island/core/fragment-clock.ts';
import type { IslandEffect, IslandEvent, Merged } from '../../../src/island/core/state.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { validJob, worldOf } from '../../coordinator/random-worlds.ts';

/**
 * Test vectors for the island's state machine: its events and effects in seeded simulations with disconnects, owner
 * pauses and coordinator crashes, under random outer settings.
 */
const WORLDS = 12;
const CHANCES = { cut: 0.003, stall: 0.002, duplicate: 0.01, kill: 0.001, rest: 0.003 };

/** Consecutive steps without effects are collapsed into one line. */
interface Turn {
  readonly event: Readonly<Record<string, unknown>>;
  times?: number;
  readonly effects: readonly unknown[];
}

export const decisions = () => ({
  about:
    'What happens to an island, and what it decides each time, in the order in which it does it. `asked`: at a time it asks what to do, and holds until then, or trains (null). Times are in milliseconds.',
  islands: Array.from({ length: WORLDS }, (_, seed) => lifeIn(seed)),
});

function lifeIn(seed: number) {
  const random = seededRandom(seed, 23);
  const { outer } = validJob(random);
  const world = worldOf(outer, 30, random, CHANCES);
  const watched = world.islands[0]!.name;
  const turns: Turn[] = [];
  const add = (turn: Turn): void => {
    const last = turns.at(-1);
    const isMore = turn.effects.length === 0 && JSON.stringify(last?.event) === JSON.stringify(turn.event);
    if (isMore && last!.effects.length === 0) last!.times = (last!.times ?? 1) + 1;
    else turns.push(turn);
  };
  world.heard = (island, event, effects) => {
    if (island === watched) add({ event: eventOf(event), effects: effects.map(effectOf) });
  };
  let before = '';
  world.asked = (island, atMs, until) => {
    if (island !== watched) return;
    const untilMs = until === Number.POSITIVE_INFINITY ? 'ever' : until;
    // The island is polled constantly, so record only changed answers or state.
    const news = JSON.stringify([untilMs, world.islands[0]!.state.clocks.map(({ heldSinceMs }) => heldSinceMs)]);
    if (news !== before) add({ event: { kind: 'asked', atMs, untilMs }, effects: [] });
    before = news;
  };
  world.run();
  return { outer, turns };
}

/** Keeps only the fields of `welcome` that affect decisions. */
function eventOf(event: IslandEvent): Turn['event'] {
  if (event.kind === 'opened') return { kind: 'opened', content: fragmentOf(event.content) };
  if (event.kind !== 'told' || event.message.kind !== 'welcome') return event;
  const { kind, run, job, fragments } = event.message;
  return { kind: 'told', message: { kind, run, job: { model: job.model, outer: job.outer }, fragments } };
}

const fragmentOf = ({ fragment, version, runStep, stepsUntilDue, round }: Omit<Merged, 'kind' | 'form' | 'codec'>) => ({
  fragment,
  version,
  runStep,
  stepsUntilDue,
  round,
});

const clockOf = ({ version, round, steps, tokens }: FragmentClock) => ({ version, round, steps, tokens });

/** Omits fields that are only passed through. */
function effectOf(effect: IslandEffect): unknown {
  switch (effect.kind) {
    case 'prepare':
    case 'receipt':
      return { kind: effect.kind };
    case 'open':
    case 'show':
    case 'reset':
      return { kind: effect.kind, content: fragmentOf(effect.content) };
    case 'contribute': {
      const { fragment, version, round, steps, tokens } = effect.content;
      const wasRead = effect.stepsSinceRead !== null;
      return { kind: 'contribute', fragment, version, round, steps, tokens, wasRead };
    }
    case 'save':
      return { ...effect, clocks: effect.clocks.map(clockOf) };
    default:
      return effect;
  }
}
