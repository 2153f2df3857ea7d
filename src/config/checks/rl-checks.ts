import { isHubDataset } from '../../data-loading/hub-dataset-files.ts';
import { MAX_BATCH_TOKENS, MAX_GROUP_TOKENS } from '../../protocol/rl.ts';
import type { RlSettings } from '../../protocol/run-file/rl.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import type { Rule } from './rule.ts';

/** Whether scoring runs the operator's code. Only a run file on the host's own disk may ask for that. */
export const runsCode = ({ rl }: Pick<Job, 'rl'>): boolean =>
  rl?.reward?.kind === 'function' || rl?.reward?.kind === 'command';

/** @throws HelioError HELIO-1001 if the job's settings do not work with reinforcement learning */
export function checkRl(job: Job): void {
  if (job.rl === undefined) return;
  const rule = [...rulesOf(job, job.rl), ...unsupportedIn(job)].find(({ broken }) => broken);
  if (rule !== undefined) throw new HelioError('HELIO-1001', rule.what, rule.remedy);
}

/** For commands that read a job's data as text. @throws HelioError HELIO-1006 if the job is reinforcement learning */
export function refuseRl({ rl }: Pick<Job, 'rl'>, what: string, remedy: string): void {
  if (rl !== undefined) throw new HelioError('HELIO-1006', `${what} does not support reinforcement learning.`, remedy);
}

function rulesOf({ model, data, batch, context, islands }: Job, rl: RlSettings): readonly Rule[] {
  const { reward, groupSize, maxTokens, learners } = rl;
  return [
    {
      broken: reward === undefined,
      what: 'rl.reward is missing.',
      remedy:
        'Set it to exact, numeric, regex or json, or to {kind: function, file: FILE}. For an imported run, see the end of its run.yaml.',
    },
    {
      broken: ['mlp', 'cnn', 'external'].includes(model.architecture) || !('paths' in data),
      what: 'Reinforcement learning needs a built-in language model and a file of prompts.',
      remedy: 'Write `model: { base: MODEL, lora: { rank: 8 } }` and `data: prompts.jsonl`.',
    },
    {
      broken: 'paths' in data && data.paths.some(isHubDataset),
      what: 'The prompts of a reinforcement learning run cannot come from hf://datasets.',
      remedy: "Download the data set's Parquet or JSON Lines file, and name that in data.",
    },
    {
      broken: 'paths' in data && data.field !== undefined,
      what: 'data.field does not apply to reinforcement learning.',
      remedy: 'Use rl.promptField and rl.answerField.',
    },
    {
      broken: batch % groupSize !== 0,
      what: `rl.groupSize ${groupSize} does not divide batch ${batch}, the completions per step.`,
      remedy: `Set batch to ${groupSize * Math.ceil(batch / groupSize)}.`,
    },
    {
      broken: rl.klWeight > 0 && model.lora === undefined,
      what: 'rl.klWeight needs model.lora: the reference model is the base with its adapters switched off.',
      remedy: 'Set model.base and model.lora, or remove rl.klWeight.',
    },
    {
      broken: islands <= learners,
      what: `islands is ${islands} and rl.learners is ${learners}, so no island would generate rollouts.`,
      remedy: `Use at least ${learners + 1} islands.`,
    },
    {
      broken: maxTokens >= context,
      what: `rl.maxTokens ${maxTokens} leaves no room for a prompt in the context of ${context} tokens.`,
      remedy: 'Raise context, or lower rl.maxTokens.',
    },
    {
      broken: groupSize * maxTokens > MAX_GROUP_TOKENS,
      what: `rl.groupSize × rl.maxTokens is ${groupSize * maxTokens}, above the limit of ${MAX_GROUP_TOKENS}.`,
      remedy: 'Lower one of them.',
    },
    {
      broken: batch * context > MAX_BATCH_TOKENS,
      what: `batch × context is ${batch * context}, above the limit of ${MAX_BATCH_TOKENS} in reinforcement learning.`,
      remedy: 'Lower one of them.',
    },
  ];
}

const HOST_READS = 'the host reads every prompt and completion to score it';
const ONE_VERSION = 'all islands must hold the same whole policy version';
const LOG_PROBS = 'learners must reproduce the log-probabilities of rollout islands';
const NO_LOSS = 'the run validates by reward, not by loss';

function unsupportedIn({ outer, inner, data, stop, energy }: Job): readonly Rule[] {
  const settings: readonly (readonly [isSet: boolean, setting: string, why: string])[] = [
    [data.private, 'data.private', HOST_READS],
    [outer.secureAggregation !== undefined, 'outer.secureAggregation', HOST_READS],
    [outer.differentialPrivacy !== undefined, 'outer.differentialPrivacy', HOST_READS],
    [inner.differentialPrivacy !== undefined, 'inner.differentialPrivacy', HOST_READS],
    [outer.topology === 'butterfly', 'outer.topology butterfly', 'rollout islands take no part in an all-reduce'],
    [outer.fragments > 1, 'outer.fragments above 1', ONE_VERSION],
    [outer.shareMomentumEvery !== undefined, 'outer.shareMomentumEvery', ONE_VERSION],
    [outer.sampling !== undefined, 'outer.sampling', ONE_VERSION],
    [outer.pull === 'due', 'outer.pull due', ONE_VERSION],
    [outer.maxStaleness > 0, 'outer.maxStaleness', `${ONE_VERSION} (for rollouts, see rl.maxStaleness)`],
    [outer.overlapSteps > 0, 'outer.overlapSteps', ONE_VERSION],
    [outer.exactOverlap, 'outer.exactOverlap', ONE_VERSION],
    [outer.oneStepDelay, 'outer.oneStepDelay', ONE_VERSION],
    [outer.carryOver, 'outer.carryOver', ONE_VERSION],
    [outer.localShare > 0, 'outer.localShare', ONE_VERSION],
    [outer.tailAverage > 0, 'outer.tailAverage', 'the averaged model would not be validated'],
    [outer.strategy === 'scaffold', 'outer.strategy scaffold', 'learners do not have data of their own'],
    [outer.proximal > 0, 'outer.proximal', 'GRPO has its own penalty, rl.klWeight'],
    [inner.dropout > 0, 'inner.dropout', LOG_PROBS],
    [inner.labelSmoothing > 0, 'inner.labelSmoothing', LOG_PROBS],
    [stop.loss !== undefined, 'stop.loss', NO_LOSS],
    [stop.patience !== undefined, 'stop.patience', NO_LOSS],
    [energy.plan !== undefined, 'energy.plan', "the plan does not model two roles (each owner's policy still applies)"],
  ];
  return settings.map(([broken, setting, why]) => ({
    broken,
    what: `${setting} does not work with reinforcement learning: ${why}.`,
    remedy: setting.startsWith('outer.') ? 'Remove it, or the outer.strategy that sets it.' : 'Remove it.',
  }));
}
