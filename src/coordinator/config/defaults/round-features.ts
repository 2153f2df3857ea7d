/** The features that let rounds follow the islands. Each is on by default, unless a setting conflicts with it. */

import { CONFLICTS } from '../../../exchange/combinations/conflicts.ts';
import { FEATURES, type FeatureId } from '../../../exchange/combinations/features.ts';
import { withSetting } from '../../../exchange/combinations/lookup.ts';
import { elasticInnerSteps, PLAIN_AVERAGE } from '../../../exchange/outer/elastic.ts';
import type { OuterSettings } from '../../../exchange/outer/settings.ts';
import { codecParts } from '../../../exchange/protocol/codec-names.ts';
import { isExternal } from '../../../exchange/protocol/run-file/external.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job, RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { aliasesOf } from '../../../util/aliases.ts';
import { keyNamesOf, writtenPath } from '../../../util/formats/key-names.ts';
import { because, type Choice, isOwn } from './choice.ts';
import { isFineTune } from './fine-tune-defaults.ts';
import { roundForIntervals } from './step-units.ts';

/** A setting that turns a feature off. One that defines the kind of run is no surprise, and causes no notice. */
export interface Obstacle {
  readonly setting: string;
  readonly why: string;
  readonly isKind?: boolean;
}

const NAMES = keyNamesOf(aliasesOf('run file'));

export const STEP_KEYS = ['optimizer', 'rate', 'momentum'] as const;
const ROUND_KEYS = ['innerSteps', 'innerStepsGrowth', 'startSteps', 'stepsBySpeed'] as const;

/** The first of these `outer` keys that the file sets to another value than `usual`, as in "outer.innerSteps 7". */
export function ownSetting({ outer }: RunFile, usual: object, keys: readonly string[]): string | undefined {
  const key = keys.find((each) => isOwn(Reflect.get(outer, each), Reflect.get(usual, each)));
  const value: unknown = key && Reflect.get(outer, key);
  return (
    key && writtenPath(NAMES, ['outer', key], undefined).join('.') + (typeof value === 'object' ? '' : ` ${value}`)
  );
}

/** A sparse or 1-bit codec of the file. Error feedback delays so much of its updates that they need less momentum. */
export function coarseCodecIn(file: RunFile): string | undefined {
  const keys = (['upCodec', 'downCodec'] as const).filter((key) => {
    const parts = codecParts(file.outer[key] ?? 'f32');
    return parts.kind !== 'numbers' || parts.numbers === 'sign';
  });
  return ownSetting(file, {}, keys);
}

const obstacle = (setting: string | false | undefined, why: string, isKind = false): Obstacle | undefined =>
  setting ? { setting, why, isKind } : undefined;

/** The first setting that the table of combinations does not allow beside a feature. */
function conflictOf(feature: FeatureId, run: Job): Obstacle | undefined {
  const settings = CONFLICTS.flatMap((row) => (row.feature === feature ? row.others : [])).map((id) => {
    const other = FEATURES[id];
    const value = 'valueIn' in other && other.valueIn(run);
    return value !== false && withSetting('{setting}', other, value);
  });
  return obstacle(settings.find(Boolean), 'they cannot be combined');
}

interface RoundFeatures {
  readonly choices: readonly Choice[];
  readonly hasElasticRates: boolean;
  readonly isMeasured: boolean;
  readonly hasRanges: boolean;
  /** By ranges or by hand-over. */
  readonly assignsWork: boolean;
}

/**
 * @param preset the default `outer` settings of this run
 * @param rule whether a new model follows the default rule, and which key keeps it from doing so
 * @param assignsData whether the data are known, and the run is new
 */
export function roundFeatures(
  file: RunFile,
  preset: OuterSettings,
  rule: { readonly isTuned: boolean; readonly isSmall: boolean; readonly obstacle?: Obstacle },
  assignsData: boolean,
  isResolved: boolean,
): RoundFeatures {
  const { outer, stop, islands } = file;
  const run = { ...file, outer: { ...preset, ...outer } } as Job;
  const optimizer = file.inner.optimizer!;
  const choices: Choice[] = [];
  const lost = new Map<string, { readonly why: string; readonly names: string[] }>();
  const lose = (name: string, { setting, why, isKind }: Obstacle): void => {
    if (!isKind) lost.set(setting, { why, names: [...(lost.get(setting)?.names ?? []), name] });
  };
  /** @returns whether the feature is on, by the file or by default */
  const decide = (key: keyof RunFile['outer'], value: unknown, name: string, reason: string, off?: Obstacle) => {
    if (outer[key] !== undefined) return outer[key] === value;
    if (off !== undefined) lose(name, off);
    const why = off === undefined ? reason : `off with ${off.setting}: ${off.why}`;
    choices.push(because(why, 'outer', { [key]: off === undefined ? value : undefined }));
    return off === undefined;
  };

  const kind =
    obstacle(file.rl && 'rl', 'all islands must hold the same policy', true) ??
    obstacle(file.data?.private && !isExternal(file) && 'data.private', 'each site trains on its own data', true);
  const general =
    obstacle(isResolved && 'the settings of a stored run', 'it keeps the features that it began with', true) ??
    kind ??
    obstacle(outer.strategy !== 'auto' && `outer.strategy ${outer.strategy}`, 'a preset keeps its own rounds') ??
    conflictOf('measured-schedule', run) ??
    obstacle(outer.schedule === 'fixed' && 'outer.schedule fixed', 'the run must repeat exactly');
  const ownRounds = obstacle(ownSetting(file, preset, ROUND_KEYS), 'rounds keep the length that the file sets');
  const hasIntervals = roundForIntervals(file, preset.innerSteps) !== undefined;
  const isMeasured = decide(
    'schedule',
    'measured',
    'the measured schedule',
    'rounds follow measured speeds and links',
    general ?? ownRounds ?? obstacle(hasIntervals && 'everySteps', 'rounds end at those steps', true),
  );
  // With its own rounds and its steps per island, a file prescribes what each island does.
  const hasTotal = stop.totalSteps !== undefined || (islands === 1 && outer.handOver === true);
  const exact = general ?? (isMeasured || hasTotal ? undefined : ownRounds);

  const shards = obstacle(
    outer.dataAssignment === 'shards' && 'outer.dataAssignment shards',
    'a shard stays with one island',
  );
  const capped = obstacle(
    outer.maxTrafficGB !== undefined && 'outer.maxTrafficGB',
    "the optimizer's state would be sent outside the cap",
  );
  const handsOver =
    islands === 1 &&
    (file.data?.private || file.rl
      ? outer.handOver === true
      : decide(
          'handOver',
          true,
          'hand-over',
          'another machine can continue the run',
          exact ?? conflictOf('hand-over', run) ?? shards ?? capped,
        ));
  if (handsOver && outer.maxTrafficGB !== undefined) {
    const notice =
      'outer.maxTrafficGB turns off the backups of the optimizer state, so a crash may lose it. A hand-over still transfers the state, outside the cap.';
    choices.push(because('backups would exceed the traffic cap', 'outer', {}, notice));
  }

  const elastic = { elastic: true, innerSteps: run.outer.innerSteps };
  const isShortened = elasticInnerSteps(elastic, stop.totalSteps, islands) < elastic.innerSteps;
  const isElasticTune = isFineTune(file) && optimizer !== 'sgd';
  const unsuited = exact ?? rule.obstacle ?? obstacle(coarseCodecIn(file), 'it needs less outer momentum');
  const step = isElasticTune && (outer.adaptiveRates !== false || islands === 1) && PLAIN_AVERAGE;
  const ownStep = isElasticTune && ownSetting(file, { ...preset, ...step }, STEP_KEYS);
  const overruled =
    obstacle(ownStep, 'the outer step keeps the values that the file sets') ??
    (isShortened && !isMeasured ? ownRounds : undefined);
  // The rule was measured on language models whose islands all read the same kind of data.
  if (isElasticTune || rule.isTuned || rule.obstacle)
    decide('elastic', true, 'elastic merging', 'the rates follow the islands that train', unsuited ?? overruled);
  if (rule.obstacle) lose(rule.isSmall ? '2-bit updates' : 'the tuned inner settings', rule.obstacle);

  let hasRanges = outer.dataAssignment === 'ranges';
  if (assignsData && !handsOver && !isExternal(file)) {
    // The phases of a mixture begin at positions of one data order.
    const isWanted = isMixture(run) || isMeasured || (stop.totalSteps !== undefined && outer.schedule !== 'fixed');
    const off = kind ?? conflictOf('data-ranges', run) ?? (isWanted ? undefined : (general ?? ownRounds));
    hasRanges = decide(
      'dataAssignment',
      'ranges',
      'assigned data ranges',
      'each record is trained once per epoch, whichever islands take part',
      off,
    );
  }
  for (const [setting, { why, names }] of lost)
    choices.push(
      because(why, 'outer', {}, `${setting} turns off ${new Intl.ListFormat('en-GB').format(names)}, because ${why}.`),
    );
  return {
    choices,
    hasElasticRates: outer.elastic ?? (isElasticTune && unsuited === undefined),
    isMeasured,
    hasRanges,
    assignsWork: hasRanges || handsOver,
  };
}
