import { MAX_BATCH_TOKENS, MAX_GROUP_TOKENS } from '../../../exchange/protocol/rl.ts';
import type { RlSettings } from '../../../exchange/protocol/run-file/rl.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { checkCombinations } from './combination-checks.ts';
import { enforce, type Rule } from './rule.ts';

/** @throws HelioError HELIO-1001 if the job's settings do not work with reinforcement learning */
export function checkRl(job: Job): void {
  if (job.rl === undefined) return;
  checkCombinations(job, 'rl');
  enforce(rulesOf(job, job.rl));
}

/** For commands that read a job's data as text. @throws HelioError HELIO-1006 if the job is reinforcement learning */
export function refuseRl({ rl }: Pick<Job, 'rl'>, what: string, remedy: string): void {
  if (rl !== undefined) throw new HelioError('HELIO-1006', `${what} does not support reinforcement learning.`, remedy);
}

function rulesOf({ model, data, batch, context, islands, outer }: Job, rl: RlSettings): readonly Rule[] {
  const { reward, groupSize, maxTokens, learners } = rl;
  const fieldKey = (['field', 'promptField'] as const).find((key) => 'paths' in data && data[key] !== undefined);
  return [
    {
      broken: reward === undefined,
      keys: ['rl'],
      what: 'rl.reward is missing.',
      remedy:
        'Set it to exact, numeric, regex or json, or to {kind: function, file: FILE}. For an imported run, see the end of its run.yaml.',
    },
    {
      broken: !('paths' in data),
      keys: ['data', 'rl'],
      what: 'Reinforcement learning needs a built-in language model and a file of prompts.',
      remedy: 'Write `model: { base: MODEL, lora: { rank: 8 } }` and `data: prompts.jsonl`.',
    },
    {
      broken: fieldKey !== undefined,
      keys: [`data.${fieldKey}`],
      what: `data.${fieldKey} does not apply to reinforcement learning.`,
      remedy: 'Use rl.promptField and rl.answerField.',
    },
    {
      broken: batch % groupSize !== 0,
      keys: ['rl.groupSize', 'batchSize'],
      what: `rl.groupSize ${groupSize} does not divide batchSize ${batch}, the completions per step.`,
      remedy: `Set batchSize to ${groupSize * Math.ceil(batch / groupSize)}.`,
    },
    {
      broken: rl.klWeight > 0 && model.lora === undefined,
      keys: ['rl.klWeight', 'model.lora'],
      what: 'rl.klWeight needs model.lora: the reference model is the base with its adapters switched off.',
      remedy: 'Set model.base and model.lora, or remove rl.klWeight.',
    },
    {
      broken: islands <= learners,
      keys: ['islands', 'rl.learners'],
      what: `islands is ${islands} and rl.learners is ${learners}, so no island would generate rollouts.`,
      remedy: `Use at least ${learners + 1} islands.`,
    },
    {
      broken: outer.quorum !== 'all' && outer.quorum > learners,
      keys: ['outer.quorum', 'rl.learners'],
      what: `outer.quorum ${outer.quorum} is more than rl.learners ${learners}, and only learners send updates.`,
      remedy: `Set outer.quorum to at most ${learners}, or raise rl.learners.`,
    },
    {
      broken: maxTokens >= context,
      keys: ['rl.maxTokens', 'sequenceLength'],
      what: `rl.maxTokens ${maxTokens} leaves no room for a prompt in sequenceLength ${context}.`,
      remedy: 'Raise sequenceLength, or lower rl.maxTokens.',
    },
    {
      broken: groupSize * maxTokens > MAX_GROUP_TOKENS,
      keys: ['rl.groupSize', 'rl.maxTokens'],
      what: `rl.groupSize × rl.maxTokens is ${groupSize * maxTokens}, above the limit of ${MAX_GROUP_TOKENS}.`,
      remedy: 'Lower one of them.',
    },
    {
      broken: batch * context > MAX_BATCH_TOKENS,
      keys: ['batchSize', 'sequenceLength'],
      what: `batchSize × sequenceLength is ${batch * context}, above the limit of ${MAX_BATCH_TOKENS} in reinforcement learning.`,
      remedy: 'Lower one of them.',
    },
  ];
}
