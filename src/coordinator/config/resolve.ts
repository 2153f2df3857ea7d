/**
 * Turns the keys that an author wrote into all settings of a run, with a reason for each default. Defaults follow the
 * values of other keys, never their presence, so writing a default down changes nothing. The exception is
 * `outer.weighting`, which turns off a federation's weights by examples.
 */

import { z } from 'zod';
import { assignsWork } from '../../exchange/protocol/run-file/job.ts';
import { type Job, jobSchema, type RunFile, runFileSchemaOf } from '../../exchange/protocol/run-file/run-file.ts';
import { because, type Choices, GENERAL } from './defaults/choice.ts';
import { classifierDefaults } from './defaults/classifier-defaults.ts';
import { classifierFederationDefaults } from './defaults/classifier-federation.ts';
import type { Facts } from './defaults/facts.ts';
import { innerDefaults, optimizerDefault } from './defaults/inner-defaults.ts';
import { lengthDefaults } from './defaults/length-defaults.ts';
import { mergingOf } from './defaults/outer-defaults.ts';
import { withRlDefaults } from './defaults/rl-defaults.ts';
import { intervalsInMerges, scheduleInSteps } from './defaults/step-units.ts';
import { isMapping, type Mapping, withTableDefaults } from './defaults/table-defaults.ts';
import { tableSizeDefaults } from './defaults/table-size-defaults.ts';
import { sequenceDefaults, validationDefaults } from './defaults/validation-defaults.ts';
import { committeeDefaults, mayMask, worksMasked } from './masking-defaults.ts';

export interface ExplainedDefault {
  /** Dotted, such as `inner.optimizer`. */
  readonly key: string;
  /** Null for a feature that is off. */
  readonly value: unknown;
  readonly reason: string;
}

export interface Resolved {
  readonly job: Job;
  readonly defaults: readonly ExplainedDefault[];
  /** Notices about features that the written keys have turned off or selected. */
  readonly notices: readonly string[];
}

/** The top-level keys whose defaults depend on the run. Those of `data.packing` and `data.heldOut` do too. */
export const SETTINGS = ['islands', 'batch', 'context', 'stop', 'inner', 'outer', 'evaluation', 'checkpoints'] as const;

/** Accepts averaging rules and outer optimizers whose plug-ins are not loaded. */
export const withAnyRules = runFileSchemaOf();
const withConstants = z.object(withAnyRules.shape);

/** Validation depends on these defaults, so they are added to the document. */
export const withKindDefaults = (document: unknown): unknown => withRlDefaults(withTableDefaults(document));

/** @param written a valid run file of a training run, with a `name`, and with the stored names of its keys */
export function resolve(written: Mapping, facts: Facts = {}): Resolved {
  const key = 'outer.secureAggregation';
  const isOpen = valueAt(written, key) === undefined && valueAt(written, 'data.private') === true && !facts.hasBegun;
  if (isOpen && mayMask(withConstants.parse(withKindDefaults(written)))) {
    const masked = resolveKeys(withValue(written, key.split('.'), {}) as Mapping, facts);
    const explained = { key, value: masked.job.outer.secureAggregation, reason: 'the host sees no single site' };
    if (worksMasked(masked.job)) return { ...masked, defaults: [explained, ...masked.defaults] };
  }
  return resolveKeys(written, facts);
}

const asJob = ({ format: _, ...file }: RunFile): Job => jobSchema.parse(file);

function resolveKeys(written: Mapping, facts: Facts): Resolved {
  let given = withKindDefaults(written);
  const parsed = withConstants.parse(given);
  let file: RunFile = { ...parsed, data: parsed.data ?? { private: true } };
  const reasons = new Map<string, string>();
  const notices: string[] = [];
  /** Applies the choices, except to the keys that `kept` has. */
  const choose = (choices: Choices, kept: unknown = given): void => {
    for (const { reason, section, values, notice } of choices.filter((choice) => choice !== false)) {
      if (notice !== undefined) notices.push(notice);
      for (const [name, value] of Object.entries(values)) {
        const key = section === '' ? name : `${section}.${name}`;
        if (valueAt(kept, key) !== undefined) continue;
        file = withValue(file, key.split('.'), value) as RunFile;
        reasons.set(key, reason);
      }
    }
  };

  // These two convert written values as well: tokens to padded tokens, and epochs to steps.
  choose(sequenceDefaults(file, written, facts), {});
  choose(tableSizeDefaults(file, facts), written);
  choose(classifierDefaults(file), written);
  choose(committeeDefaults(file));
  choose(lengthDefaults(file, written, facts), {});
  const earlier = new Set(reasons.keys());
  choose(classifierFederationDefaults(file));
  // The rules below take these as if the run file had them.
  for (const key of [...reasons.keys()].filter((each) => !earlier.has(each)))
    given = withValue(given, key.split('.'), valueAt(file, key));
  choose([optimizerDefault(file, facts)]);
  const merging = mergingOf(file, facts);
  const inner = innerDefaults(file, merging, facts);
  choose([...merging.choices, ...inner]);
  choose(scheduleInSteps(file), {});
  choose(validationDefaults(file, asJob(file), merging, facts));
  choose(intervalsInMerges(file), {});
  if (facts.data !== undefined && !assignsWork(file as Job))
    choose([because('islands with fixed shards cannot share their steps', 'stop', { totalSteps: undefined })], {});

  const job = asJob(file);
  const keys = SETTINGS.flatMap((key) =>
    isMapping(job[key]) ? Object.keys(job[key]).map((name) => `${key}.${name}`) : key,
  );
  const ofKind = job.rl === undefined ? 'suits small tables' : 'suits GRPO, which takes one step per batch of rollouts';
  const defaults = [...new Set([...reasons.keys(), ...keys])]
    .filter((key) => valueAt(written, key) === undefined)
    .map((key) => ({
      key,
      value: valueAt(job, key) ?? null,
      reason: reasons.get(key) ?? (valueAt(given, key) === undefined ? GENERAL : ofKind),
    }));
  return { job, defaults, notices };
}

export const valueAt = (root: unknown, key: string): unknown =>
  key.split('.').reduce((value, name) => (isMapping(value) ? value[name] : undefined), root);

/** A copy with the value at a path replaced, or removed if it is undefined. */
export function withValue(root: unknown, [name, ...rest]: readonly string[], value: unknown): unknown {
  if (name === undefined) return value;
  const copy: Record<string, unknown> = { ...(root as object) };
  copy[name] = withValue(copy[name], rest, value);
  if (copy[name] === undefined) delete copy[name];
  return copy;
}
