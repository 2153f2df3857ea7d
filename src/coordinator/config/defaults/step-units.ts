/**
 * Converts the settings that count steps as transformers does. A run stores and sends only the results, which islands
 * of every release understand.
 */
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { RunFile } from '../../../exchange/protocol/run-file/run-file.ts';
import { because, type Choices } from './choice.ts';

const SECTIONS = ['evaluation', 'checkpoints'] as const;

/** A value below 1 is a fraction of the run. */
const inSteps = (value: number, { stop }: RunFile): number => Math.ceil(value < 1 ? value * stop.steps : value);

const gcd = (a: number, b: number): number => (b === 0 ? a : gcd(b, a % b));

/**
 * The round length nearest to `usual` with which each `everySteps` ends a round. Undefined for several islands, whose
 * loss depends on that length.
 */
export function roundForIntervals(file: RunFile, usual: number): number | undefined {
  const intervals = SECTIONS.flatMap((section) => file[section].everySteps ?? []).map((each) => inSteps(each, file));
  const common = intervals.filter((each) => each < file.stop.steps).reduce(gcd, 0);
  if (common === 0 || file.islands > 1) return undefined;
  const distance = (steps: number): number => Math.abs(Math.log(steps / usual));
  let best = common;
  for (let steps = 1; steps < Math.min(common, usual ** 2); steps++)
    if (common % steps === 0 && distance(steps) < distance(best)) best = steps;
  return best;
}

/** @param file with its rounds */
export const intervalsInMerges = (file: RunFile): Choices =>
  SECTIONS.map((section) => {
    const { everySteps } = file[section];
    if (everySteps === undefined) return false;
    const [steps, round] = [inSteps(everySteps, file), file.outer.innerSteps!];
    const isInRun = steps < file.stop.steps;
    const everyMerges = Math.min(1e6, Math.max(1, (isInRun ? Math.round : Math.ceil)(steps / round)));
    const setting = `${section}.everySteps ${everySteps}`;
    return because(
      setting,
      section,
      { everyMerges, everySteps: undefined, maxTimeShare: undefined },
      isInRun && (file.outer.schedule === 'measured' || steps % round !== 0)
        ? `${setting} becomes ${section}.everyMerges ${everyMerges}, with about ${round} steps per merge. For an exact interval, set outer.innerSteps to a divisor of ${steps}.`
        : undefined,
    );
  });

/**
 * transformers evaluates its schedules at the number of finished steps, so they are one step behind those of
 * `ml/training/schedule.ts`. They are matched by a warm-up that is one step longer, and by ending at their last value.
 */
export function scheduleInSteps(file: RunFile): Choices {
  const { zeroBased, schedule, decayShare, finalShare } = file.inner;
  const { steps } = file.stop;
  const given = file.inner.warmUpSteps!;
  const warmUpSteps = Math.min(1e6, inSteps(given, file));
  const decay = Math.min(steps - warmUpSteps, schedule === 'wsd' ? Math.round(decayShare * steps) : steps);
  const last = schedule === 'wsd' ? 1 / decay : Math.sin(Math.PI / 2 / decay) ** 2;
  const reason = 'inner.zeroBased';
  return [
    warmUpSteps !== given && because(`${given} of the steps`, 'inner', { warmUpSteps }),
    zeroBased !== undefined && because(reason, 'inner', { zeroBased: undefined }),
    ...(zeroBased === true && decay > 0 && !isEndless(steps)
      ? [
          because(reason, 'inner', { warmUpSteps: Math.min(1e6, warmUpSteps + 1) }),
          schedule === 'wsd' && because(reason, 'inner', { decayShare: (decay - 1) / steps }),
          (schedule === 'wsd' || schedule === 'cosine') &&
            because(reason, 'inner', { finalShare: finalShare + (1 - finalShare) * last }),
        ]
      : []),
  ];
}
