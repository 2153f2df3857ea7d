import type { Conduct, DivergenceWatch } from '../coordinator/core/faults/state.ts';
import { recounted } from '../coordinator/core/membership/roster.ts';
import { UNKNOWN_SHARD } from '../coordinator/core/membership/shards.ts';
import { UNKNOWN_PACE } from '../coordinator/core/merge/claims.ts';
import { emptyMap, has, keysOf, mapFrom, type PersistentMap, valuesOf } from '../coordinator/core/persistent-map.ts';
import type {
  ArrivedUpdate,
  EarlyDue,
  FragmentState,
  Island,
  PendingCheckpoint,
  RunState,
} from '../coordinator/core/state.ts';
import { NEVER_MS } from '../coordinator/core/transition.ts';
import { requireKnownFormat } from '../util/stored-formats.ts';

/** @throws HelioError HELIO-3007 if a later release wrote the snapshot */
export function upgradeSnapshot({ format, ...state }: RunState & { readonly format?: number }): RunState {
  requireKnownFormat('runState', format, "The run's latest checkpoint");
  return format === undefined ? upgradeState(state) : state;
}

/** Fills in the fields that a snapshot up to 0.7.0 lacks. An evaluation in an old format is dropped. */
function upgradeState(state: RunState): RunState {
  const islands = islandsOf(state);
  const { training, away, overdue, tallies } = recounted(valuesOf(islands), state.fragments.length);
  const { byShard, byInvitation } = state.islands;
  return {
    ...state,
    evaluation: state.early === undefined ? null : state.evaluation,
    early: earlyOf(state.early),
    earlyFromMs: state.earlyFromMs ?? 0,
    evaluateMs: state.evaluateMs ?? null,
    partTokens: state.partTokens ?? [],
    islands: {
      all: islands,
      training,
      away,
      overdue,
      tallies,
      byShard: table(byShard),
      nextShard: state.islands.nextShard ?? UNKNOWN_SHARD,
      byInvitation: table(byInvitation),
    },
    fragments: state.fragments.map((fragment) => ({
      ...fragment,
      lengths: fragment.lengths ?? [],
      pace: fragment.pace ?? null,
      fastest: fragment.fastest ?? null,
      stage: stageOf(fragment.stage, training),
    })),
    checkpoint: checkpointOf(state.checkpoint, training),
    banned: table(state.banned),
    ...(state.divergence && { divergence: watchOf(state.divergence) }),
  };
}

/** Keeps the baseline and a rollback in progress. Version 0.6.0 also stored comparisons between islands. */
function watchOf(stored: DivergenceWatch & { readonly confirmed?: DivergenceWatch['best'] }): DivergenceWatch {
  if (!('first' in stored)) return stored;
  const { best, confirmed, high, failedIslands, savedMerges, diverged, isFatal, recovery, blame, halt } = stored;
  return { best, fallback: confirmed, high, failedIslands, savedMerges, diverged, isFatal, recovery, blame, halt };
}

/** An island that version 0.6.0 had found to train well has updates in every baseline. */
function conductOf(stored: Conduct & { readonly isProven?: boolean }): Conduct {
  const { isProven, ...conduct } = stored;
  return isProven === true ? { ...conduct, merges: [0, 0] } : conduct;
}

/** The old roster format: islands by name, in hash buckets. */
interface EarlierRoster {
  readonly buckets?: readonly Readonly<Record<string, Island>>[];
}

function islandsOf({ islands, fragments }: RunState): PersistentMap<Island> {
  const { buckets } = islands as EarlierRoster;
  const all = buckets === undefined ? valuesOf(islands.all) : buckets.flatMap((bucket) => Object.values(bucket));
  return mapFrom(
    all.map((island) => [
      island.name,
      {
        ...island,
        ...(island.conduct && { conduct: conductOf(island.conduct) }),
        evaluates: island.evaluates ?? true,
        lapses: island.lapses ?? 0,
        missed: island.missed ?? 0,
        // All islands are disconnected after a restart, and receive what they lack when they rejoin.
        sent: island.sent ?? fragments.map(() => 0),
        shown: island.shown ?? fragments.map(() => 0),
        paces: island.paces ?? fragments.map(() => UNKNOWN_PACE),
      },
    ]),
  );
}

/** Converts an old plain object to a persistent map. */
const table = <T>(given: PersistentMap<T> | Readonly<Record<string, T>>): PersistentMap<T> =>
  isPersistentMap(given) ? given : mapFrom(Object.entries(given));

const isPersistentMap = <T>(given: object): given is PersistentMap<T> =>
  typeof (given as { readonly root?: unknown }).root === 'object';

/** Converts an old list of names to a persistent map. */
const names = (given: PersistentMap<true> | readonly string[]): PersistentMap<true> =>
  Array.isArray(given) ? mapFrom(given.map((name: string) => [name, true])) : (given as PersistentMap<true>);

const earlyOf = (early: PersistentMap<EarlyDue> | readonly EarlyDue[] | undefined): PersistentMap<EarlyDue> =>
  early === undefined
    ? emptyMap
    : isPersistentMap<EarlyDue>(early)
      ? early
      : mapFrom(early.map((one) => [`${one.island} ${one.fragment}`, one]));

function stageOf(stage: FragmentState['stage'], training: PersistentMap<true>): FragmentState['stage'] {
  switch (stage.kind) {
    case 'open':
      return stage;
    // No earlier release stored these merge stages, so they need no migration.
    case 'reducing':
    case 'unmasking':
    case 'summing':
      return stage;
    case 'grace':
      return { ...stage, holdsMs: stage.holdsMs ?? NEVER_MS };
    case 'pulling': {
      const [asked, arrived] = [names(stage.asked), table<ArrivedUpdate>(stage.arrived)];
      return { ...stage, asked, arrived, open: openOf(asked, arrived, training) };
    }
  }
}

const openOf = (asked: PersistentMap<true>, arrived: PersistentMap<unknown>, training: PersistentMap<true>): number =>
  keysOf(asked).filter((name) => !has(arrived, name) && has(training, name)).length;

function checkpointOf(checkpoint: PendingCheckpoint | null, training: PersistentMap<true>): PendingCheckpoint | null {
  if (checkpoint === null) return null;
  const waiting = names(checkpoint.waiting);
  const { asked = waiting.size, halfMs = null }: Partial<PendingCheckpoint> = checkpoint;
  return { ...checkpoint, waiting, open: openOf(waiting, emptyMap, training), asked, halfMs };
}
