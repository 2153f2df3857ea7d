import { realpathSync } from 'node:fs';
import path from 'node:path';
import { text as readAll } from 'node:stream/consumers';
import { openLanguageModel } from '../../coordinator/run/checkpoints/trained-model.ts';
import { findModel } from '../../coordinator/run-folder/find-model.ts';
import { checkModel } from '../../coordinator/run-folder/model-checks.ts';
import { isRunFolder } from '../../coordinator/run-folder/run-folder.ts';
import { modelSampling } from '../../host/inference/model-sampling.ts';
import type { LocalModel } from '../../host/openai/local-server.ts';
import { requireEngineFor } from '../../ml/engine-choice/open-inference.ts';
import { HelioError } from '../../util/errors.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { Conversation, type ConversationOptions } from '../chat/conversation.ts';
import type { EndpointOptions } from '../chat/endpoint.ts';
import { converse } from '../chat/terminal.ts';
import { like, number, whole } from '../common/arguments.ts';
import { type CommandContext, type Registrar, tell } from '../common/context.ts';
import { lazyModule } from '../common/lazy-module.ts';

const { serveModel } = lazyModule(() => import('../chat/endpoint.ts'));

export interface ChatOptions extends ConversationOptions, EndpointOptions {
  readonly serve?: boolean;
}

export function registerChat({ command, finish, context }: Registrar): void {
  command(
    'chat <run> [message...]',
    'chat with a trained run or a published model, or serve it to OpenAI clients',
    '  heliotrope chat latest\n  heliotrope chat HuggingFaceTB/SmolLM2-135M-Instruct "What is the sun?"\n  heliotrope chat my-run "Summarize this:" < letter.txt\n  heliotrope chat my-run --serve\n\nWith a message, or with text on standard input, it prints one answer and exits.',
  )
    .option('--system <text>', 'system prompt')
    .option('--tokens <n>', 'maximum tokens per answer', whole(1, 100_000), 2_048)
    .option(
      '--temperature <t>',
      "sampling temperature; 0 selects greedy decoding; default: the model's own, or 0.8",
      number(0, 10),
    )
    .option(
      '--top-k <n>',
      "sample from the n most likely tokens only, or from all with 0; default: the model's own",
      whole(0, 1_000_000),
    )
    .option(
      '--top-p <p>',
      "sample from the smallest set of tokens with total probability p; default: the model's own",
      number(0, 1),
    )
    .option('--seed <n>', 'random seed; default: a new one for each answer', whole(0, 2 ** 32 - 1))
    .option('--serve', "serve OpenAI's chat API, and print the two variables that a client needs")
    .option('--host <address>', 'address to listen on; default: 127.0.0.1')
    .option('--port <n>', 'port to listen on; default: 7450, or a free one if that is in use', whole(0, 65_535))
    .option(
      '--api-key <key>',
      'key that clients must send; default: a new random one',
      like(/^[\w.+/=-]{1,200}$/, 'It must be up to 200 letters, digits and the characters . _ + / = -'),
    )
    .action(async (run: string, words: readonly string[], options: ChatOptions) =>
      finish(await chat(run, words.join(' '), options, context())),
    );
}

async function chat(run: string, message: string, options: ChatOptions, context: CommandContext): Promise<number> {
  if (options.serve === true && message !== '')
    throw new HelioError('HELIO-1006', '--serve is given with a message.', 'Remove one of them.');
  const model = await findChatModel(run, context);
  if (options.serve === true) return serveModel(model, options, context);
  const conversation = new Conversation(model.folder, options, context);
  try {
    if (message === '' && process.stdin.isTTY) {
      tell(`Chatting with ${model.id}. Type /help for commands, or press Ctrl-D to exit.`);
      await converse(conversation);
    } else await conversation.ask(await withStandardInput(message), new AbortController().signal);
  } finally {
    await conversation.close();
  }
  return 0;
}

/** Downloads a Hub model if necessary. @throws HelioError unless this machine can chat with the model */
async function findChatModel(run: string, { runs }: CommandContext): Promise<LocalModel> {
  // `latest` may point to another run while the model is in use.
  const folder = realpathSync(await findModel(runs, run));
  const { model, tokenizer, notices = [], close } = openLanguageModel(runs, folder);
  close();
  if (tokenizer.chatTemplate === undefined)
    throw new HelioError(
      'HELIO-1004',
      `${run} has no chat template, so it can only continue a text.`,
      `Use \`heliotrope sample ${shellWord(run)} --prompt TEXT\`, or fine-tune it on conversations with tokenizer.chatTemplate.`,
    );
  requireEngineFor(model);
  for (const notice of [...notices, ...(await checkModel(folder))]) tell(sanitized(notice, 2_000));
  const { unsupported } = modelSampling(folder);
  if (unsupported.length > 0) tell(`Not applied from the model's generation_config.json: ${unsupported.join(', ')}.`);
  return { id: isRunFolder(folder) ? path.basename(folder) : run, folder };
}

async function withStandardInput(message: string): Promise<string> {
  const piped = process.stdin.isTTY ? '' : (await readAll(process.stdin)).trim();
  const text = [message, piped].filter((part) => part !== '').join('\n\n');
  if (text !== '') return text;
  throw new HelioError(
    'HELIO-1006',
    'There is no message: standard input is empty, and is not a terminal.',
    'Give one: `heliotrope chat RUN "Hello"`.',
  );
}
