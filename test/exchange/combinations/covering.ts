/**
 * Derives a covering array from the table: a few dozen runs, each with as many features as fit together, such that every
 * accepted pair of features and island types is in one of them.
 */
import { CONFLICTS } from '../../../src/exchange/combinations/conflicts.ts';
import { type CircumstanceId, type FeatureId, NEEDS_PYTORCH } from '../../../src/exchange/combinations/features.ts';
import { EXAMPLE_IDS, pairsOf, withNeeds } from './examples.ts';

type Features = readonly FeatureId[];

/** What the runs leave out, and why. The pairs of every other feature must be trained. */
export const LEFT_OUT: Readonly<Partial<Record<FeatureId, string>>> = {
  analytics: 'trains no model',
  'dry-run': 'trains no model',
  'hand-over': 'needs a run of one island, which would not test the other features',
  publishing: 'only reads checkpoints and records, and takes no part in training',
  'large-model': 'needs gigabytes of memory',
  webgpu: 'needs a GPU',
  'batch-splitting': 'needs a device that runs out of memory',
  'spike-recovery': 'needs a loss spike, which test/e2e/rollback.test.ts injects',
  'strategy-compression': 'stands for upload compression, which the runs have',
  'adaptive-compression': 'starts by itself, and no run asserts that it did',
  'slow-downlinks': 'starts by itself, and no run asserts that it did',
  'browser-island': 'needs a browser for each run',
  'private-examples': 'stands for two other features, which the runs have',
  'private-text': 'stands for two other features, which the runs have',
  'running-statistics': 'only turns off slicing, which test/coordinator/aggregation/slices.test.ts has',
  'plug-in-optimizer': 'only turns off slicing, which test/coordinator/aggregation/slices.test.ts has',
  failover: 'needs several hosts and PostgreSQL',
  uploads: 'only puts files into a data folder',
};

/** A simulation has none of these, because it starts no processes. */
export const ONLY_HOSTED: readonly CircumstanceId[] = ['python-island', 'regional-averaging', 'market', 'verification'];
/** A simulation lacks these too. They need a larger model, so they get runs of their own. */
export const SLICED = ['slices', 'sliced-transfers', 'merge-workers'] as const;
const ANYWHERE: Features = [
  ...EXAMPLE_IDS.filter((id) => LEFT_OUT[id] === undefined),
  ...(['embedded-engine', 'pytorch-engine', 'relay', 'no-peer-port', 'hub-data', 'streaming'] as const),
];
const WITH_PYTORCH: Features = [...NEEDS_PYTORCH, 'pytorch-engine', 'python-island'];

export const needsPyTorch = (ids: Features): boolean => ids.some((id) => WITH_PYTORCH.includes(id));

/** The features, their needs, and what comes with them when they train. */
export function completed(ids: Features): Features {
  const all = withNeeds(ids).filter((id) => id !== 'private-text');
  const has = (...some: Features): boolean => some.some((id) => all.includes(id));
  const hasSites = has('private-data') && !has('simulation');
  const more: Features = [
    ...(has('market', 'verification') ? (['market', 'verification'] as const) : []),
    ...(has('external') ? (['python-island'] as const) : []),
    ...(has(...NEEDS_PYTORCH) ? (['pytorch-engine'] as const) : []),
    // Sites that train on their own files open no port.
    ...(hasSites ? (['no-peer-port'] as const) : []),
    ...(hasSites && has('classifier', 'pretrained-classifier', 'dpo') ? (['private-examples'] as const) : []),
    ...(hasSites && !has('classifier', 'pretrained-classifier', 'external') ? (['private-text'] as const) : []),
  ];
  return [...new Set([...all, ...more])];
}

/** Whether one of a run's features refuses a feature, or turns it off. */
function conflictBy(isRefusal: boolean): (id: FeatureId, ids: Features) => boolean {
  const rows = CONFLICTS.filter(({ outcome }) => (outcome === 'refused') === isRefusal);
  const byFeature = Map.groupBy(rows, ({ feature }) => feature);
  return (id, ids) =>
    (byFeature.get(id) ?? []).some(
      ({ others, exceptFor }) => others.some((other) => ids.includes(other)) && !ids.includes(exceptFor!),
    );
}
const [isRefused, isDisabled] = [conflictBy(true), conflictBy(false)];

export const canTrain = (ids: Features): boolean =>
  !ids.some((id) => isRefused(id, ids)) &&
  // Simulated islands share one trainer.
  !(['simulation', 'embedded-engine', 'pytorch-engine'] as const).every((id) => ids.includes(id));

/** Whether a feature works in a run, and is not turned off or replaced. */
export const isOn = (id: FeatureId, ids: Features): boolean => ids.includes(id) && !isDisabled(id, ids);

const keyOf = (pair: Features): string => pair.toSorted().join(' + ');

/** A run trains a pair unless a third feature turns off one of the two. */
export function trains(run: Features, pair: Features): boolean {
  return pair.every((id) => run.includes(id) && (isOn(id, run) || !isOn(id, completed(pair))));
}

/** Greedily adds runs of `always` and some `candidates`, until they train no pair that is missing from `trained`. */
function coveringRuns(always: Features, candidates: Features, trained: Set<string>): readonly Features[] {
  const grown = (...ids: Features): Features => completed([...always, ...ids]);
  let missing = pairsOf([...always, ...candidates])
    .filter((pair) => !trained.has(keyOf(pair)) && canTrain(grown(...pair)) && trains(grown(...pair), pair))
    .map((pair) => ({ pair, mustBeOn: pair.filter((id) => isOn(id, completed(pair))) }));
  const gainsOf = (run: Features) => {
    const [present, on] = [new Set(run), new Set(run.filter((id) => isOn(id, run)))];
    return missing.filter(
      ({ pair, mustBeOn }) => present.has(pair[0]) && present.has(pair[1]) && mustBeOn.every((id) => on.has(id)),
    );
  };
  const runs: Features[] = [];
  while (missing.length > 0) {
    let run = grown(...missing[0]!.pair);
    for (;;) {
      const larger = candidates.map((id) => grown(...run, id)).filter(canTrain);
      const gains = larger.map((each) => gainsOf(each).length);
      const best = Math.max(...gains);
      if (best <= gainsOf(run).length) break;
      run = larger[gains.indexOf(best)]!;
    }
    const gained = new Set(gainsOf(run));
    for (const { pair } of gained) trained.add(keyOf(pair));
    missing = missing.filter((each) => !gained.has(each));
    runs.push(run);
  }
  return runs;
}

/** The cheapest kind of run takes as many pairs as it can: simulated, then simulated with PyTorch, then hosted, then sliced. */
export function plannedRuns(): readonly Features[] {
  const trained = new Set<string>();
  const withoutPyTorch = ANYWHERE.filter((id) => !needsPyTorch(completed([id])));
  return [
    ...coveringRuns(
      ['simulation', 'embedded-engine'],
      withoutPyTorch.filter((id) => id !== 'embedded-engine'),
      trained,
    ),
    ...coveringRuns(['simulation'], ANYWHERE, trained),
    ...[[], SLICED, SLICED.slice(0, -1)].flatMap((always) =>
      coveringRuns(always, [...ANYWHERE, ...ONLY_HOSTED], trained),
    ),
  ];
}
