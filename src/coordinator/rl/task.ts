import { existsSync } from 'node:fs';
import path from 'node:path';
import { decodeResponse, mentionsReasoning } from '../../data/answers/reasoning.ts';
import { trainBpe } from '../../data/bpe-training.ts';
import { promptRenderer } from '../../data/chat/encode-chat.ts';
import { chatStopIds, withStopTokens } from '../../data/chat/stop-tokens.ts';
import { trustedFiles, validationFiles } from '../../data/loading/data-files.ts';
import { isDeferred, type TextPreparation, tokenizerOf } from '../../data/loading/preparation.ts';
import { permutation } from '../../data/permutation.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import { inContentOrder, type SplitRule } from '../../data/row-order.ts';
import { TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { filesOf } from '../../data/text/corpus-files.ts';
import { isBeforeV4 } from '../../data/text/field-names.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { heldOutShare } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import type { RlTask, TaskPrompt } from '../server/rl-task.ts';
import { chooseHeldOut, contentOf, type Prompt, readPrompts, textOf, withoutHeldOut } from './prompts.ts';
import { type RewardInput, settingsProblem } from './rewards.ts';
import { Scorer } from './scorer.ts';
import { openThreadedTask } from './threaded-task.ts';

/** Training prompts that are tokenized before the run starts. The others are tokenized when they are assigned. */
const SAMPLE_PROMPTS = 256;
const NEW_VOCABULARY = 1_024;
const TRIAL_PROMPTS = 3;
const WRONG_COMPLETION = 'I do not know.';
/** Reasoning seldom ends within fewer tokens. */
const MIN_REASONING_TOKENS = 512;

interface RlRun {
  readonly job: Job;
  readonly dataFolder: string;
  readonly tokenizer?: Tokenizer | undefined;
  readonly preparation?: { readonly kind: string; readonly reader?: number; readonly split?: SplitRule } | undefined;
}

/** Runs that began before version 4 recorded no version. */
const readerOf = (preparation: RlRun['preparation']): number =>
  preparation?.kind === 'text' ? (preparation.reader ?? 1) : TEXT_READER_VERSION;

/** The job's prompts, split for training and validation. The job must have passed `checkRl`. */
async function readSplit({ job, dataFolder: folder, tokenizer, preparation }: RlRun) {
  const rl = { ...job.rl!, reward: job.rl!.reward! };
  const { reward } = rl;
  const isMissing = reward.kind === 'function' && !existsSync(path.resolve(folder, reward.file));
  const problem = isMissing ? `${reward.file} does not exist` : settingsProblem(reward);
  if (problem !== undefined)
    throw new HelioError('HELIO-1001', `rl.reward is invalid: ${problem}.`, 'Correct it in the run file.');
  const [report, fileNotices] = [new ReadingReport(), new Set<string>()];
  const onNotice = (sentence: string) => fileNotices.add(sentence);
  const options = { version: readerOf(preparation), chat: usesChat(job, tokenizer), report, onNotice };
  const keepsFileOrder = preparation !== undefined && preparation.split === undefined;
  const read = async (files: readonly string[]): Promise<readonly Prompt[]> => {
    const prompts = await readPrompts(files, rl, { ...options, keepsTotals: keepsFileOrder });
    return keepsFileOrder ? prompts : inContentOrder(prompts, contentOf);
  };
  const all = await read(trustedFiles(job, folder));
  const files = rl.heldOut === undefined ? validationFiles(job, folder) : filesOf(rl.heldOut, folder);
  const named = files.length === 0 ? undefined : await read(files);
  const heldOut = named?.slice(0, rl.heldOutPrompts) ?? chooseHeldOut(all, heldOutShare(job), rl.heldOutPrompts);
  const training = withoutHeldOut(all, named ?? heldOut);
  if (training.length === 0)
    throw new HelioError(
      'HELIO-1003',
      'No prompt is left for training once the held-out ones are removed.',
      'Add prompts.',
    );
  const leaked = named === undefined ? 0 : all.length - training.length;
  const isCustom = reward.kind === 'function' || reward.kind === 'command';
  const notices = [
    ...fileNotices,
    ...report.notices(isCustom ? 'Fields that only the reward receives' : 'Fields that are not used'),
    ...(leaked === 0
      ? []
      : [
          `Left out of training, because ${rl.heldOut === undefined ? 'data.validation' : 'rl.validationFile'} has them too: ${count(leaked, 'prompt')}.`,
        ]),
    ...(named !== undefined && named.length > heldOut.length
      ? [`Only ${heldOut.length} of ${named.length} held-out prompts are used (rl.validationPrompts).`]
      : []),
  ];
  return { training, heldOut, notices };
}

const usesChat = ({ rl }: Job, tokenizer: Tokenizer | undefined): boolean =>
  rl!.chat ?? tokenizer?.chatTemplate !== undefined;

/** Tokenizes prompts as `transformers` does. The result is undefined if a completion would not fit the context. */
function promptEncoder(job: Job, tokenizer: Tokenizer): (prompt: Prompt) => readonly number[] | undefined {
  const render = promptRenderer(tokenizer);
  const encode = ({ content, template, where }: Prompt): readonly number[] => {
    if (typeof content === 'string' && !usesChat(job, tokenizer))
      return [...tokenizer.before, ...tokenizer.encode(content)];
    if (tokenizer.chatTemplate === undefined)
      throw new HelioError(
        'HELIO-1004',
        `The prompt at ${where} needs a chat template, and the tokenizer has none.`,
        'Use an instruction-tuned base model, or plain text prompts without rl.chat.',
      );
    const messages = typeof content === 'string' ? [{ role: 'user', content }] : content;
    return tokenizer.encode(render({ ...template, messages }, where));
  };
  return (prompt) => {
    const tokens = encode(prompt);
    return tokens.length > 0 && tokens.length + job.rl!.maxTokens <= job.context ? tokens : undefined;
  };
}

function trainTokenizer({ tokenizer }: Job, prompts: readonly Prompt[]): TextPreparation {
  const size = ('path' in tokenizer ? undefined : tokenizer.vocabularySize) ?? NEW_VOCABULARY;
  return { kind: 'text', tokenizerJson: `${JSON.stringify(trainBpe(prompts.map(textOf), size, 'fewer'))}\n` };
}

/** Trains a tokenizer on a new run's training prompts. */
export async function promptTokenizer(job: Job, dataFolder: string): Promise<TextPreparation> {
  const { training } = await readSplit({ job, dataFolder, tokenizer: undefined, preparation: undefined });
  return trainTokenizer(job, training);
}

/**
 * Checks the prompts and the reward before the run starts. It runs none of the operator's code.
 *
 * @param existing the run's tokenizer; without one, a tokenizer is trained on the training prompts
 * @throws HelioError HELIO-1001 for an invalid reward, HELIO-1003 for unusable prompts
 */
export async function preparePrompts(job: Job, folder: string, existing: TextPreparation | undefined, isNew: boolean) {
  const loaded = existing && tokenizerOf(existing);
  const run = { job, dataFolder: folder, tokenizer: loaded, preparation: isNew ? undefined : existing };
  const { training, heldOut, notices } = await readSplit(run);
  const made = existing ?? trainTokenizer(job, training);
  const tokenizer = loaded ?? tokenizerOf(made);
  const beside = isNew && made.beside !== undefined ? { beside: withStopTokens(made.beside, tokenizer) } : {};
  const encode = promptEncoder(job, tokenizer);
  const order = permutation(training.length, job.seed);
  const sample = Array.from({ length: Math.min(SAMPLE_PROMPTS, training.length) }, (_, i) => training[order(i)]!);
  const { maxTokens, groupSize } = job.rl!;
  const room = `${count(job.context - maxTokens, 'token')} (sequenceLength ${job.context} minus rl.maxTokens ${maxTokens})`;
  const tooLong = (prompts: readonly Prompt[], which: string): readonly string[] => {
    const long = prompts.filter((prompt) => encode(prompt) === undefined);
    if (long.length === 0) return [];
    const what = `${long.length} of ${prompts.length} ${which} prompts, such as ${long[0]!.where}, are longer than ${room}`;
    if (long.length === prompts.length) throw new HelioError('HELIO-1003', `${what}.`, 'Raise sequenceLength.');
    return [`${what}. Such prompts are skipped; raise sequenceLength to use them.`];
  };
  const skipped = [
    ...tooLong(sample, sample.length < training.length ? 'sampled' : 'training'),
    ...tooLong(heldOut, 'held-out'),
  ];
  const mayReason =
    usesChat(job, tokenizer) &&
    mentionsReasoning(tokenizer.chatTemplate ?? '') &&
    sample.some(({ template }) => template?.chat_template_kwargs?.enable_thinking !== false);
  const tooShort = `If this model reasons before it answers, rl.maxTokens ${maxTokens} is too low: a completion that ends inside its reasoning has no answer.`;
  const { reader: stored, split: storedSplit, ...preparation } = { ...made, ...beside };
  const split = isNew ? 'stratified' : storedSplit;
  const reader = isNew ? TEXT_READER_VERSION : stored;
  const perEpoch = training.length * groupSize * maxTokens;
  return {
    preparation: {
      ...preparation,
      endOfText: tokenizer.endOfText,
      ...(reader === undefined ? {} : { reader }),
      ...(split && { split }),
    },
    sizes: { kind: 'text', vocabularySize: tokenizer.vocabularySize } as const,
    // Upper bounds, because completions may end early.
    training: perEpoch,
    heldOut: heldOut.length * maxTokens,
    targets: { perEpoch, perStep: job.batch * maxTokens },
    opening: textOf(heldOut[0]!).slice(0, 10_000) || '?',
    isChat: usesChat(job, tokenizer),
    notices: [...notices, ...skipped, ...(mayReason && maxTokens < MIN_REASONING_TOKENS ? [tooShort] : [])],
  };
}

/**
 * Tries a reward function or command on a few prompts, with their answers and with a wrong completion. A run tolerates
 * occasional failures, so a reward that scores anything gets at most a notice. This runs the operator's code.
 *
 * @throws HelioError HELIO-1014 if every trial fails
 */
export async function withCheckedReward<Run extends RlRun & { readonly notices: readonly string[] }>(
  run: Run,
): Promise<Run> {
  const { job, dataFolder } = run;
  const reward = job.rl?.reward;
  if (reward?.kind !== 'function' && reward?.kind !== 'command') return run;
  const prompts = (await readSplit(run)).training.slice(0, TRIAL_PROMPTS);
  const scorer = new Scorer(reward, dataFolder);
  /** The first error, or undefined as soon as one prompt is scored. */
  const failureWith = async (completionOf: (prompt: Prompt) => string): Promise<HelioError | undefined> => {
    let first: HelioError | undefined;
    for (const prompt of prompts)
      try {
        await scorer.score([rewardInputOf(prompt, completionOf(prompt))], prompt.where);
        return undefined;
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        first ??= error;
      }
    return first;
  };
  try {
    const withWrong = await failureWith(() => WRONG_COMPLETION);
    const withAnswer = await failureWith(({ answer }) => answer ?? '1');
    const failure = withAnswer ?? withWrong;
    if (failure === undefined) return run;
    if (withWrong !== undefined && withAnswer !== undefined)
      throw new HelioError(failure.code, `rl.reward failed its trial before the run. ${failure.what}`, failure.remedy);
    const notice = `${failure.what} This was a trial; in the run, groups with such a completion are skipped.`;
    return { ...run, notices: [...run.notices, notice] };
  } finally {
    await scorer.close();
  }
}

function rewardInputOf(prompt: Prompt, completion: string, response: string | null = completion): RewardInput {
  const { answer, alternatives, record } = prompt;
  return { prompt: textOf(prompt), completion, response, answer, record, ...(alternatives && { alternatives }) };
}

export interface OpenRlTask extends RlTask {
  close(): Promise<void>;
}

/**
 * Opens the prompts and the reward of a prepared run; undefined if it is not reinforcement learning.
 * @param say reports a prompt that is skipped because of an error
 */
export async function openRlTask(run: RlRun, say: (sentence: string) => void): Promise<OpenRlTask | undefined> {
  const { job, dataFolder, tokenizer, preparation } = run;
  const kind = runKindOf(job);
  if (kind.name !== 'rl' || tokenizer === undefined) return undefined;
  if (isDeferred(preparation)) return openThreadedTask([job, dataFolder, preparation], say);
  const { training, heldOut } = await readSplit(run);
  const reward = { ...kind.rl.reward!, isBeforeV4: isBeforeV4(readerOf(preparation)) };
  const scorer = new Scorer(reward, dataFolder);
  const encode = promptEncoder(job, tokenizer);
  const stopTokens = chatStopIds(tokenizer);
  // A model's embedding may have more rows than the tokenizer has tokens.
  const isText = (id: number): boolean => !stopTokens.includes(id) && tokenizer.tokenOf(id) !== undefined;
  const decode = (tokens: readonly number[]): string => tokenizer.decode(tokens.filter(isText));
  const forCoordinator = (prompt: Prompt): TaskPrompt | undefined => {
    const [tokens, text] = [encode(prompt), textOf(prompt)];
    const inputOf = (completion: readonly number[]) =>
      rewardInputOf(prompt, decode(completion), decodeResponse(tokenizer, tokens!, completion.filter(isText)) ?? null);
    return tokens && { text, tokens, score: (completions) => scorer.score(completions.map(inputOf), prompt.where) };
  };
  return {
    settings: kind.rl,
    vocabularySize: Math.max(tokenizer.vocabularySize, Number(job.model.config?.vocab_size ?? 0)),
    stopTokens,
    heldOut: heldOut.flatMap((prompt) => forCoordinator(prompt) ?? []),
    trainingPrompt(position) {
      const order = permutation(training.length, job.seed, Math.floor(position / training.length));
      try {
        return forCoordinator(training[order(position % training.length)]!);
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        if (position < training.length) say(`A prompt is skipped. ${error.what}`);
        return undefined;
      }
    },
    decode,
    close: () => scorer.close(),
  };
}
