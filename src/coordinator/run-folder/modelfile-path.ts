/** Names and writes the Modelfile that accompanies a GGUF file. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../util/attempt.ts';
import { writeFileAtomic } from '../../util/files.ts';

const headerOf = (gguf: string): string =>
  `# Written by Heliotrope.\nFROM ./${path.basename(gguf).replace(/\p{Cc}/gu, '?')}\n`;

/** A complete Modelfile, to be kept beside `gguf`. */
export const modelfileText = (gguf: string, instructions: string): string => headerOf(gguf) + instructions;

/** The instructions of a {@link modelfileText}. */
export const instructionsOf = (text: string): string => text.split('\n').slice(2).join('\n');

/** `Modelfile` beside the GGUF file, or `NAME.Modelfile` if the user or another model has that name. */
export function modelfilePath(gguf: string): string {
  const usual = path.join(path.dirname(gguf), 'Modelfile');
  const isFree = !existsSync(usual) || orUndefined(() => readFileSync(usual, 'utf8'))?.startsWith(headerOf(gguf));
  return isFree ? usual : `${gguf.replace(/\.gguf$/i, '')}.Modelfile`;
}

export function writeModelfile(gguf: string, instructions: string): void {
  writeFileAtomic(modelfilePath(gguf), modelfileText(gguf, instructions));
}
