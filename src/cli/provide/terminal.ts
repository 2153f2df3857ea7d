import { createInterface } from 'node:readline';
import { HelioError } from '../../util/errors.ts';
import type { Ask } from './questions.ts';

/** Asks questions on a terminal. Lines that are typed or pasted ahead answer the next questions. */
export function openTerminal(
  input: NodeJS.ReadableStream,
  output: NodeJS.WritableStream,
): { readonly ask: Ask; close(): void } {
  const terminal = createInterface({ input, output });
  const lines = terminal[Symbol.asyncIterator]();
  let isOpen = true;
  terminal.once('close', () => {
    isOpen = false;
  });
  return {
    async ask(question, usual) {
      terminal.setPrompt(`${question}${usual === '' ? '' : ` [${usual}]`}: `);
      if (isOpen) terminal.prompt();
      const line = await lines.next();
      if (line.done !== true) return line.value;
      output.write('\n');
      throw new HelioError(
        'HELIO-1006',
        'Setup was cancelled, and nothing was written.',
        'Run `heliotrope provide` again.',
      );
    },
    close: () => terminal.close(),
  };
}
