/** Estimates from scaling laws and link speeds, for `heliotrope plan` and the public `plan`. */

import { readSource } from '../coordinator/config/source-file.ts';
import { FITTED_RANGE, lossWarning } from '../coordinator/report/plan-text.ts';
import { HelioError } from '../util/errors.ts';
import type { OperationContext } from './context.ts';
import type { FoundPlan, Verdict } from './plan/index.ts';
import {
  type DescribedIslands,
  findPlan,
  type Goal,
  groupOf,
  isTooSmallForLaw,
  judge,
  lossRangeOf,
  MEASURED_NUMBERS_PER_S,
  parseIslands,
  type Question,
} from './plan/index.ts';
import { type ModelOptions, sizeOf } from './plan-model.ts';
import type { PlanResult } from './types.ts';

export interface PlanOptions extends ModelOptions {
  /** A number of islands, or the path of an islands file. */
  readonly islands: string;
  readonly device?: DescribedIslands['device'];
  readonly devices?: number;
  readonly tokensPerS?: number;
  /** Uplink bandwidth of each island in Mbit/s. */
  readonly up?: number;
  readonly down?: number;
  readonly hostBandwidth: number;
  /** Round-trip time to the host in milliseconds. */
  readonly latency?: number;
  readonly hostMergeSpeed: number;
  readonly tokens?: number;
  readonly loss?: number;
  /** Seconds within which the run must finish. */
  readonly deadline?: number;
  readonly objective: Goal;
  readonly carbon?: number;
  readonly powerPrice?: number;
  readonly rent?: number;
  readonly hours?: number;
}

export const PLAN_DEFAULTS = { hostBandwidth: 10_000, hostMergeSpeed: 1, objective: 'time' } as const;

/** As on the command line, or with the island groups themselves. */
type PlanInput = Omit<PlanOptions, 'islands'> & { readonly islands: string | readonly DescribedIslands[] };

interface Planned {
  readonly question: Question;
  readonly plan: FoundPlan;
  readonly verdict: Verdict;
}

/** @param model a size such as `107B`, a config.json, or a folder with one */
export function planTraining(model: string, options: PlanInput, notify: OperationContext['notify']): Planned {
  if (options.loss !== undefined && options.tokens !== undefined)
    throw new HelioError(
      'HELIO-1006',
      '--loss and --tokens both set when training ends.',
      'Give only one. With --loss, `plan` computes the tokens that are needed.',
    );
  const size = sizeOf(model, options);
  if (size.adapter !== undefined && options.tokens === undefined)
    throw new HelioError(
      'HELIO-1006',
      'No scaling law gives the length or the loss of a fine-tune.',
      'Give --tokens: the tokens of the data times the epochs, such as 10M.',
    );
  if (options.loss !== undefined && isTooSmallForLaw(size.parameters))
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: the scaling law cannot predict the loss of so small a model. It was fitted to ${FITTED_RANGE}.`,
      'Give --tokens instead, or measure the loss with a short run.',
    );
  const question: Question = {
    model: size,
    // 20 tokens per parameter is compute-optimal (Chinchilla, arXiv 2203.15556).
    until: options.loss === undefined ? { tokens: options.tokens ?? 20 * size.parameters } : { loss: options.loss },
    groups: groupsOf(options, notify),
    host: { bitsPerS: 1e6 * options.hostBandwidth, numbersPerS: options.hostMergeSpeed * MEASURED_NUMBERS_PER_S },
    goal: options.objective,
    deadlineS: options.deadline,
  };
  const found = findPlan(question);
  if (found === undefined)
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: the scaling law predicts that a model of this size never reaches this loss.`,
      'Choose a higher loss or a larger model.',
    );
  return { question, plan: found, verdict: judge(question, found) };
}

/** The machine-readable result. Each predicted loss is null where the scaling law does not apply. */
export function planResultOf({ question, ...answer }: Planned): PlanResult {
  const range = lossRangeOf(question.model, answer.plan.tokens);
  const withoutLoss = (key: string, value: unknown): unknown => (key === 'loss' ? null : value);
  const shown: typeof answer = range === 'unusable' ? JSON.parse(JSON.stringify(answer, withoutLoss)) : answer;
  return { question, ...shown, lossEstimate: { range, warning: lossWarning(range) ?? null } };
}

/** Island groups from a count, a file or a list. Options supply the values that a group omits. */
function groupsOf({ islands, ...options }: PlanInput, notify: OperationContext['notify']): Question['groups'] {
  const defaults: DescribedIslands = {
    device: options.device,
    devices: options.devices,
    tokensPerS: options.tokensPerS,
    uplinkMbitPerS: options.up,
    downlinkMbitPerS: options.down,
    roundTripMs: options.latency,
    gCO2ePerKWh: options.carbon,
    pricePerKWh: options.powerPrice,
    rentPerHour: options.rent,
    hoursPerDay: options.hours,
  };
  if (typeof islands !== 'string') return islands.map((described, i) => groupOf(described, defaults, i));
  // Treat 1e9 and -3 as invalid counts, not as file names.
  const count = islands.trim() === '' ? Number.NaN : Number(islands);
  if (!Number.isNaN(count)) {
    if (Number.isInteger(count) && count >= 1 && count <= 1e6)
      return [groupOf({ name: 'each island', count }, defaults, 0)];
    throw new HelioError(
      'HELIO-1006',
      `--islands ${islands} is out of range.`,
      'Give a whole number from 1 to 1,000,000.',
    );
  }
  const source = readSource(islands, {
    code: 'HELIO-1011',
    what: 'islands file',
    where: 'Give a number of islands, or a file such as examples/islands.yaml.',
  });
  const groups = parseIslands(source, islands);
  for (const [key, value] of Object.entries(defaults))
    if (value !== undefined && groups.every((group) => Object.hasOwn(group, key)))
      notify(`${islands} sets ${key} for all of its islands, so the corresponding option is ignored`);
  return groups.map((described, i) => groupOf(described, defaults, i));
}
