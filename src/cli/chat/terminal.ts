/** The interactive side of `heliotrope chat`: the prompt, its commands and Ctrl-C. */
import { createInterface, type Key } from 'node:readline';
import { PassThrough } from 'node:stream';
import { HelioError } from '../../util/errors.ts';
import { tell } from '../common/context.ts';
import type { Conversation } from './conversation.ts';

const QUOTES = '"""';
const HELP = [
  '/clear   forget the conversation',
  '/bye     exit, as does Ctrl-D',
  `${QUOTES}      begin and end a message of several lines`,
  'Ctrl-C   stop an answer, or exit at an empty prompt',
];

/** In bracketed paste mode, a terminal marks pasted text, whose line breaks then send no message. */
function bracketPaste(isOn: boolean): void {
  if (process.stderr.isTTY && process.env.TERM !== 'dumb') process.stderr.write(`\u001b[?2004${isOn ? 'h' : 'l'}`);
}

/** Reads messages from the terminal until the user exits. */
export async function converse(conversation: Conversation): Promise<void> {
  const terminal = createInterface({ input: process.stdin, output: process.stderr, historySize: 1_000 });
  /** Complete inputs. The user may type ahead while an answer is generated. */
  const inputs = new PassThrough({ objectMode: true });
  /** The lines of an input that is not complete yet. */
  let draft: readonly string[] = [];
  let isPasting = false;
  let answering: AbortController | undefined;

  const prompt = (): void => {
    if (inputs.writableEnded || inputs.readableLength > 0 || answering !== undefined) return;
    terminal.setPrompt(draft.length === 0 ? '>>> ' : '... ');
    terminal.prompt(true);
  };
  const onKey = (_: unknown, key: Key | undefined): void => {
    if (key?.name === 'paste-start' || key?.name === 'paste-end') isPasting = key.name === 'paste-start';
  };
  process.stdin.on('keypress', onKey);
  terminal.on('line', (line) => {
    const text = [...draft, line].join('\n').trim();
    const isOpen = isPasting || (text.startsWith(QUOTES) && !text.slice(QUOTES.length).endsWith(QUOTES));
    draft = isOpen ? [...draft, line] : [];
    if (isOpen) prompt();
    else inputs.write(text);
  });
  terminal.on('SIGINT', () => {
    if (answering !== undefined) return answering.abort();
    if (terminal.line === '' && draft.length === 0) return terminal.close();
    draft = [];
    terminal.write(null, { ctrl: true, name: 'e' });
    terminal.write(null, { ctrl: true, name: 'u' });
    prompt();
  });
  terminal.once('close', () => inputs.end());

  const answer = async (message: string): Promise<void> => {
    if (message === '') return;
    answering = new AbortController();
    try {
      await conversation.ask(message, answering.signal);
    } catch (error) {
      // The message is too long, or the chat template has refused it. The conversation is intact.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-1003') throw error;
      tell(`${error.what} ${error.remedy}`);
    }
    answering = undefined;
    process.stderr.write('\n');
  };
  bracketPaste(true);
  try {
    prompt();
    for await (const input of inputs as AsyncIterable<string>) {
      if (/^\/(bye|exit|quit)$/.test(input)) return;
      if (input === '/clear') conversation.clear();
      else if (/^\/[a-z?]+$/.test(input)) for (const help of HELP) tell(help);
      else await answer(input.startsWith(QUOTES) ? input.slice(QUOTES.length, -QUOTES.length).trim() : input);
      prompt();
    }
    process.stderr.write('\n');
  } finally {
    bracketPaste(false);
    process.stdin.off('keypress', onKey);
    terminal.close();
  }
}
