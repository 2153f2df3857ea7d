/** Estimates from scaling laws and link speeds, for `heliotrope plan` and the public `plan`. */

import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { readSource } from '../config/source-file.ts';
import { configReader } from '../ml/models/config-reader.ts';
import { isLanguage, parametersOf, readModelConfig } from '../ml/models/model.ts';
import type { FoundPlan, Verdict } from '../plan/index.ts';
import {
  type DescribedIslands,
  findPlan,
  type Goal,
  groupOf,
  isTooSmallForLaw,
  judge,
  lossRangeOf,
  MEASURED_NUMBERS_PER_S,
  type ModelSize,
  parseIslands,
  type Question,
} from '../plan/index.ts';
import { FITTED_RANGE, lossWarning } from '../report/plan-text.ts';
import { HelioError } from '../util/errors.ts';
import { parseAmount } from '../util/format.ts';
import type { OperationContext } from './context.ts';
import type { PlanResult } from './types.ts';

export interface PlanOptions {
  /** A number, or a file. */
  readonly islands: string;
  readonly device?: DescribedIslands['device'];
  readonly devices?: number;
  readonly tokensPerS?: number;
  /** Mbit/s. */
  readonly up?: number;
  readonly down?: number;
  readonly hostLink: number;
  /** Milliseconds. */
  readonly latency?: number;
  readonly hostSpeed: number;
  readonly tokens?: number;
  readonly loss?: number;
  /** Seconds. */
  readonly deadline?: number;
  readonly for: Goal;
  readonly carbon?: number;
  readonly powerPrice?: number;
  readonly rent?: number;
  readonly hours?: number;
}

export const PLAN_DEFAULTS = { hostLink: 10_000, hostSpeed: 1, for: 'time' } as const;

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
      '--loss and --tokens both say when training ends.',
      'Give one of them: how long a loss takes is what `plan` answers.',
    );
  const size = sizeOf(model);
  if (options.loss !== undefined && isTooSmallForLaw(size.parameters))
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: the scaling law cannot predict the loss of so small a model. It was fitted to ${FITTED_RANGE}.`,
      'Give --tokens instead, or measure the loss with a short run.',
    );
  const question: Question = {
    model: size,
    // 20 tokens a parameter: the most that a given amount of computing teaches (Chinchilla, arXiv 2203.15556).
    until: options.loss === undefined ? { tokens: options.tokens ?? 20 * size.parameters } : { loss: options.loss },
    groups: groupsOf(options, notify),
    host: { bitsPerS: 1e6 * options.hostLink, numbersPerS: options.hostSpeed * MEASURED_NUMBERS_PER_S },
    goal: options.for,
    deadlineS: options.deadline,
  };
  const found = findPlan(question);
  if (found === undefined)
    throw new HelioError(
      'HELIO-1006',
      `--loss ${options.loss}: by the scaling law no amount of text brings a model of this size there.`,
      'Ask for a higher loss, or take a larger model.',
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

/** `--islands 20`, or a file that describes them. Options hold for all that the file does not say. */
function groupsOf({ islands, ...options }: PlanInput, notify: OperationContext['notify']): Question['groups'] {
  const otherwise: DescribedIslands = {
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
  if (typeof islands !== 'string') return islands.map((described, i) => groupOf(described, otherwise, i));
  // Also 1e9 and -3 are numbers, and no names of files.
  const count = islands.trim() === '' ? Number.NaN : Number(islands);
  if (!Number.isNaN(count)) {
    if (Number.isInteger(count) && count >= 1 && count <= 1e6)
      return [groupOf({ name: 'each island', count }, otherwise, 0)];
    throw new HelioError('HELIO-1006', `--islands ${islands}: there may be 1 to 1,000,000.`, 'Give another number.');
  }
  const source = readSource(islands, {
    code: 'HELIO-1011',
    what: 'islands file',
    where: 'Give a number of islands, or a file such as examples/islands.yaml.',
  });
  const groups = parseIslands(source, islands);
  for (const [key, value] of Object.entries(otherwise))
    if (value !== undefined && groups.every((group) => Object.hasOwn(group, key)))
      notify(`${islands} gives ${key} for all of its islands, so the option for it changes nothing`);
  return groups.map((described, i) => groupOf(described, otherwise, i));
}

/** `107B`, or the `config.json` of a model, or its folder. */
function sizeOf(model: string): ModelSize {
  if (!existsSync(model)) {
    if (parseAmount(model) > 0) return { parameters: parseAmount(model) };
    throw new HelioError(
      'HELIO-1006',
      `${model} is no size of a model, and no file.`,
      'Give its parameters, as 350M or 107B, or its config.json.',
    );
  }
  const file = statSync(model).isDirectory() ? path.join(model, 'config.json') : model;
  const source = readSource(file, {
    code: 'HELIO-1006',
    what: "model's configuration",
    where: 'Name a folder that has a config.json, or give parameters, as 350M or 107B.',
  });
  const config = readModelConfig(configReader(source, file));
  if (!isLanguage(config))
    throw new HelioError(
      'HELIO-1006',
      `${file} is of a model for tables or images, and the scaling laws of a plan are those of language models.`,
      'See how long it takes by a trial: heliotrope train RUN.yaml --dry-run; or with many islands: heliotrope simulate RUN.yaml.',
    );
  const parameters = parametersOf(config).reduce((sum, { shape }) => sum + shape.reduce((a, b) => a * b, 1), 0);
  const { layers, width, contextLength: context, vocabularySize } = config;
  return { parameters, vocabularySize, attention: { layers, width, context } };
}
