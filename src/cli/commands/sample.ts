import { existsSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { type Command, Option } from 'commander';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { openLanguageModel } from '../../coordinator/run/checkpoints/trained-model.ts';
import { findModel } from '../../coordinator/run-folder/find-model.ts';
import { checkModel } from '../../coordinator/run-folder/model-checks.ts';
import { readSummary } from '../../coordinator/run-folder/summary-file.ts';
import { quantizationFor } from '../../host/inference/quantization.ts';
import {
  type DeviceOption,
  INFERENCE_DEVICES,
  openInference,
  withFullContext,
} from '../../ml/engine-choice/open-inference.ts';
import { generateText, promptIds } from '../../ml/inference/generate.ts';
import { modelText, plain, sanitized } from '../../util/terminal-text.ts';
import { number, whole } from '../common/arguments.ts';
import { type CommandContext, printJson, type Registrar, tell } from '../common/context.ts';

export interface SampleCommandOptions extends DeviceOption {
  /** Default: the run's `sample.prompt`. */
  readonly prompt?: string;
  readonly tokens: number;
  readonly temperature: number;
  readonly topK?: number;
  readonly topP?: number;
  readonly seed: number;
  readonly chat?: boolean;
}

export function registerSample({ command, finish, context }: Registrar): void {
  command(
    'sample <run>',
    'generate text from a prompt with a trained model',
    '  heliotrope sample quickstart --prompt "It is a truth"\n  heliotrope sample HuggingFaceTB/SmolLM2-135M-Instruct --chat --prompt "What is the sun?"\n  heliotrope sample latest --temperature 0\n  heliotrope sample latest --top-k 40 --top-p 0.95',
  )
    .option('--prompt <text>', "text to continue; default: the run's sample.prompt")
    .option('--chat', 'apply the chat template and answer the prompt as the assistant')
    .option('--no-chat', 'continue the prompt as plain text')
    .option('--tokens <n>', 'tokens to generate', whole(1, 100_000), 100)
    .option('--temperature <t>', 'sampling temperature; 0 selects greedy decoding', number(0, 10), 0.8)
    .option('--top-k <n>', 'sample from the n most likely tokens only', whole(1, 1_000_000))
    .option('--top-p <p>', 'sample from the smallest set of tokens with total probability p', number(0, 1))
    .option('--seed <n>', 'random seed', whole(0, 2 ** 32 - 1), 1)
    .addOption(
      new Option('--device <name>', 'auto runs a large model on a GPU if PyTorch is installed').choices(
        INFERENCE_DEVICES,
      ),
    )
    .action(async (run: string, options: SampleCommandOptions, self: Command) =>
      finish(await sample(run, options, context(), (name) => self.getOptionValueSource(name) === 'cli')),
    );
}

/**
 * A policy is trained only on completions of one length and format, so an RL run's own sample settings apply. Another
 * run's default prompt may be a user's message, which is then answered.
 */
function runDefaultsOf(folder: string, hasPrompt: boolean): Partial<SampleCommandOptions> {
  const job = jobOf(folder);
  if (job?.rl === undefined) return !hasPrompt && job?.sample.chat === true ? { chat: true } : {};
  const { tokens, temperature, chat } = job.sample;
  return { tokens, temperature, chat: chat === true };
}

/**
 * Generates text from a prompt and streams it to stdout.
 * @param isGiven whether the user set an option; the others may be replaced by the run's settings
 */
export async function sample(
  run: string,
  asked: SampleCommandOptions,
  context: CommandContext,
  isGiven: (option: string) => boolean = () => true,
): Promise<number> {
  const {
    folder,
    model: trained,
    parameters,
    tokenizer,
    notices,
    close,
  } = openLanguageModel(context.runs, await findModel(context.runs, run));
  const defaults = Object.entries(runDefaultsOf(folder, asked.prompt !== undefined)).filter(([name]) => !isGiven(name));
  const options: SampleCommandOptions = { ...asked, ...Object.fromEntries(defaults) };
  for (const notice of notices ?? []) tell(sanitized(notice, 2_000));
  for (const warning of await checkModel(folder)) tell(warning);
  const threads = availableParallelism();
  const prompt = options.prompt ?? promptOf(folder);
  const { expected, system } = options.prompt === undefined ? recordOf(folder, prompt) : {};
  const history = system === undefined ? [] : [{ role: 'system', content: system }];
  const { length } = promptIds(tokenizer, { ...options, prompt, history });
  const model = withFullContext(trained, length + options.tokens);
  if (length > model.contextLength)
    tell(
      `The prompt has ${length} tokens, and the model's context is ${model.contextLength} tokens: the beginning is ignored.`,
    );
  const quantization = () => {
    const chosen = quantizationFor(folder, model);
    if (chosen === 'int8')
      tell('Holding the weights in int8 to save memory; exports and `heliotrope eval` use float32.');
    return chosen;
  };
  const engine = await openInference(model, parameters, {
    purpose: 'text',
    device: options.device,
    quantization,
    notify: tell,
  }).finally(close);
  let text = options.chat === true ? '' : prompt;
  const write = (piece: string): void => {
    if (!context.json) process.stdout.write(modelText(piece, process.stdout));
  };
  if (options.chat === true && options.prompt === undefined && !context.json) tell(`Prompt: ${plain(prompt)}`);
  write(text);
  try {
    for await (const piece of generateText(engine, tokenizer, { ...options, prompt, history, threads })) {
      text += piece;
      write(piece);
    }
  } finally {
    await engine.release();
  }
  write('\n');
  if (context.json) printJson({ run: folder, ...options, prompt, text, expected });
  else if (expected !== undefined) tell(`Expected: ${plain(expected.trim())}`);
  return 0;
}

const jobOf = (folder: string) => (existsSync(path.join(folder, 'run.yaml')) ? storedJobOf(folder) : undefined);

/** What the summary knows of the record with this prompt. The run file may have been edited since. */
function recordOf(folder: string, prompt: string): { expected?: string | undefined; system?: string | undefined } {
  const samples = readSummary(folder)?.samples;
  return samples?.after.startsWith(prompt) ? samples : {};
}

/** The run's sample prompt, or a generic one for a model folder without a run file. */
const promptOf = (folder: string): string =>
  jobOf(folder)?.sample.prompt ?? readSummary(folder)?.samples?.prompt ?? 'The';
