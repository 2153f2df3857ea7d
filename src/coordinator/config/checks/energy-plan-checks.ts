import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { SettingError } from '../../../util/setting-error.ts';

/** @throws HelioError HELIO-1001 for an energy plan without a token target */
export function checkEnergyPlan({ energy: { plan }, stop }: Pick<Job, 'energy' | 'stop'>): void {
  if (plan === undefined || stop.tokens !== undefined) return;
  throw new SettingError(
    ['energy.plan'],
    'energy.plan schedules a target number of tokens, but stop.tokens is not set.',
    'Set stop.tokens, or remove energy.plan.',
  );
}

/** Warns if the energy plan's deadline has passed. */
export function energyPlanNotices({ energy: { plan } }: Pick<Job, 'energy'>, nowMs: number): readonly string[] {
  if (plan === undefined || Date.parse(plan.deadline) > nowMs) return [];
  return [`energy.plan.deadline ${plan.deadline} has passed: islands follow their own energy policies.`];
}
