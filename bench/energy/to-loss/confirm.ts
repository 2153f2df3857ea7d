import { byDefault } from '../../quality/trials.ts';
import { type Trained, trainOnSchedule } from '../scheduled-training.ts';
import { STEPS_PER_HOUR, TOKENS_PER_STEP } from './progress.ts';
import type { PlannedRun, SteadyRun } from './scenario.ts';

const HOUR_MS = 1_000 * STEPS_PER_HOUR;

/**
 * Checks the progress model by training the small model twice: always on, and on the hourly schedule of a planned run.
 * Each run has the default settings for its steps and its number of islands.
 */
export async function confirm(
  baseline: SteadyRun,
  { schedule, islandHours }: PlannedRun,
  seed: number,
): Promise<{ readonly always: Trained; readonly planned: Trained }> {
  const steps = Math.round(baseline.hours) * STEPS_PER_HOUR;
  const always = await trainOnSchedule(
    { ...byDefault('small', steps, baseline.islands), seed },
    steps * baseline.islands * TOKENS_PER_STEP,
    { everyMs: HOUR_MS, trains: () => true },
  );
  const hours = wholeHours(schedule).filter((hour) => hour.includes(true));
  const settings = byDefault('small', hours.length * STEPS_PER_HOUR, schedule[0]!.length);
  const planned = await trainOnSchedule(
    { ...settings, seed },
    islandHours * STEPS_PER_HOUR * TOKENS_PER_STEP,
    // If merges lag behind the schedule, its last hour continues.
    { everyMs: HOUR_MS, trains: (island, atMs) => (hours[Math.floor(atMs / HOUR_MS)] ?? hours.at(-1)!)[island]! },
  );
  return { always, planned };
}

/** Rounds hours at reduced power to whole hours, and carries each island's remainder to its next one. */
function wholeHours(schedule: PlannedRun['schedule']): readonly (readonly boolean[])[] {
  const owed = schedule[0]!.map(() => 0);
  return schedule.map((shares) =>
    shares.map((share, island) => {
      const trains = share > 0 && owed[island]! + share >= 0.5;
      owed[island]! += share - (trains ? 1 : 0);
      return trains;
    }),
  );
}
