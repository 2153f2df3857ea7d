/** Scores a language model on a task. Metric names and definitions are lm-eval's. */

import { finalAnswer, markedAnswer } from '../../data/answers/final-answer.ts';
import { hasSameValue } from '../../data/answers/numeric-answer.ts';
import { decodeResponse } from '../../data/answers/reasoning.ts';
import { chatStopIds } from '../../data/chat/stop-tokens.ts';
import type { EncodedTask } from '../../data/tasks/encode-task.ts';
import type { GenerationTask } from '../../data/tasks/task.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { HelioError } from '../../util/errors.ts';
import { EmbeddedInference } from './embedded-inference.ts';
import { type InferenceEngine, sequenceOf } from './inference-engine.ts';
import type { InferenceModel } from './likelihood.ts';

export interface MetricScore {
  /** `acc`, `acc_norm` or `exact_match`. A named filter is appended after a comma, as in lm-eval's results. */
  readonly metric: string;
  /** The share of correct items, from 0 to 1. */
  readonly value: number;
  /** The standard error of the mean; null for a single item. */
  readonly stderr: number | null;
}

export type ItemResult = {
  /** `FILE:LINE` of the item's record. */
  readonly where: string;
  /** 0 or 1 for each metric. */
  readonly scores: Readonly<Record<string, number>>;
} & (
  | { readonly logLikelihoods: readonly number[]; readonly gold: readonly number[] }
  | {
      readonly text: string;
      readonly answers: Readonly<Record<string, string>>;
      readonly targets: readonly string[];
      /** Set if generation ended inside the reasoning, which counts as wrong. */
      readonly isUnfinished?: true;
    }
);

export interface TaskResult {
  readonly task: string;
  readonly fewshot: number;
  readonly chat: boolean;
  readonly metrics: readonly MetricScore[];
  readonly items: readonly ItemResult[];
  /** Notices about causes of a lower score, other than wrong answers. */
  readonly notices?: readonly string[];
}

/** Receives the share of the task that is done, from 0 to 1. */
type Progress = (share: number) => void;

/** @throws HelioError HELIO-2002 if the model's outputs are not finite */
export async function scoreTask(
  model: InferenceModel | InferenceEngine,
  tokenizer: Tokenizer,
  encoded: EncodedTask,
  onProgress: Progress = () => {},
): Promise<TaskResult> {
  if ('runtime' in model) {
    const engine = new EmbeddedInference(model);
    return scoreTask(engine, tokenizer, encoded, onProgress).finally(() => engine.release());
  }
  const { name, fewshot, chat } = encoded.task;
  const items =
    encoded.kind === 'choice'
      ? await scoreChoices(model, encoded, onProgress)
      : await scoreGenerations(model, tokenizer, encoded, onProgress);
  const metrics = Object.keys(items[0]!.scores).map((metric) => {
    const value = items.reduce((sum, { scores }) => sum + scores[metric]!, 0) / items.length;
    return { metric, value, stderr: items.length < 2 ? null : Math.sqrt((value * (1 - value)) / (items.length - 1)) };
  });
  const unfinished = items.filter((item) => 'isUnfinished' in item);
  const notice = `${name}: ${unfinished.length} of ${items.length} items ended inside the model's reasoning and count as wrong; the first is ${unfinished[0]?.where}. A YAML task can raise generation_kwargs.max_gen_toks.`;
  return { task: name, fewshot, chat, metrics, items, ...(unfinished.length === 0 ? {} : { notices: [notice] }) };
}

const argmax = (values: readonly number[]): number => values.indexOf(Math.max(...values));

async function scoreChoices(
  engine: InferenceEngine,
  { task, items }: EncodedTask & { readonly kind: 'choice' },
  onProgress: Progress,
): Promise<readonly ItemResult[]> {
  const sequences = items.flat();
  const all = await engine.logLikelihoods(sequences.map(sequenceOf), (done) => onProgress(done / sequences.length));
  let next = 0;
  return task.items.map(({ where, choices, gold }) => {
    const sums = choices.map(() => all[next++]!);
    if (!sums.every(Number.isFinite))
      throw new HelioError(
        'HELIO-2002',
        `The model's output for ${where} is not finite.`,
        'Check that its training did not diverge.',
      );
    // acc_norm divides by the length of the choice in characters, without the delimiter.
    const chosen = { acc: argmax(sums), acc_norm: argmax(sums.map((sum, i) => sum / [...choices[i]!.text].length)) };
    const scores = Object.fromEntries(task.metrics.map((metric) => [metric, Number(gold.includes(chosen[metric]))]));
    return { where, scores, logLikelihoods: sums, gold };
  });
}

type EncodedGeneration = EncodedTask & { readonly kind: 'generation' };

async function scoreGenerations(
  engine: InferenceEngine,
  tokenizer: Tokenizer,
  encoded: EncodedGeneration,
  onProgress: Progress,
): Promise<readonly ItemResult[]> {
  const { task, items } = encoded;
  const stopIds = task.chat ? chatStopIds(tokenizer) : tokenizer.stopIds;
  const results: ItemResult[] = [];
  for (const [i, { where, targets }] of task.items.entries()) {
    const response = await respond(engine, tokenizer, encoded, items[i]!, stopIds);
    const { text, answers, isCorrect } = judge(task, response ?? '', targets);
    const scores = Object.entries(answers).map(([filter, answer]) => [
      filter === 'none' ? 'exact_match' : `exact_match,${filter}`,
      Number(response !== undefined && isCorrect(answer)),
    ]);
    const result = { where, scores: Object.fromEntries(scores), text, answers, targets };
    results.push(response === undefined ? { ...result, isUnfinished: true } : result);
    onProgress(results.length / items.length);
  }
  return results;
}

/** Unless the task sets its own limit, this many tokens of reasoning may precede the response. */
const MAX_REASONING_TOKENS = 8_192;

/** The greedy response to a prompt; undefined if generation ends inside the reasoning. */
async function respond(
  engine: InferenceEngine,
  tokenizer: Tokenizer,
  { task, maxTokens, maxLength = 0 }: EncodedGeneration,
  prompt: readonly number[],
  stopIds: readonly number[],
): Promise<string | undefined> {
  const { compares = 'text' } = task;
  // A chat model ends its own turn, and may mark its answer after several lines.
  const stops = [...(task.chat && compares === 'marked' ? [] : task.until), tokenizer.endOfText];
  const room = task.maxTokens === undefined ? Math.min(MAX_REASONING_TOKENS, maxLength - prompt.length - maxTokens) : 0;
  const ids: number[] = [];
  let [response, reasoningTokens]: [string | undefined, number] = ['', 0];
  for await (const id of engine.continue(prompt, { temperature: 0 }, 0)) {
    ids.push(id);
    response = compares === 'text' ? tokenizer.decode(ids) : decodeResponse(tokenizer, prompt, ids);
    if (response === undefined && reasoningTokens < room) reasoningTokens++;
    if (ids.length === maxTokens + reasoningTokens || stopIds.includes(id)) break;
    // Decoding drops special tokens, which can be stop sequences too.
    const seen = (response ?? '') + (tokenizer.isSpecial(id) ? tokenizer.tokenOf(id) : '');
    if (stops.some((stop) => seen.includes(stop))) break;
  }
  return response && before(stops, response);
}

const before = (stops: readonly string[], text: string): string =>
  stops.reduce((kept, stop) => kept.split(stop)[0]!, text);

/** The text that is scored, each filter's answer, and the test of an answer. */
function judge(task: GenerationTask, response: string, targets: readonly string[]) {
  const { compares, until, filters, normalize } = task;
  if (compares === 'solution' || (compares === 'marked' && markedAnswer(response) !== undefined)) {
    const isCorrect = (): boolean => targets.some((target) => hasSameValue(response, target));
    return { text: response, answers: { none: finalAnswer(response) }, isCorrect };
  }
  const text = before(until, task.chat && compares === 'marked' ? response.trimStart() : response);
  const answers = Object.fromEntries(filters.map(({ name, apply }) => [name, apply(text)]));
  return { text, answers, isCorrect: (answer: string) => targets.map(normalize).includes(normalize(answer)) };
}
