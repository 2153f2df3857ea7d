/** Rewrites the commands of Ollama and TRL whose meaning here is clear. No valid command line is changed. */
import { statSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { orUndefined } from '../util/attempt.ts';

const SYNONYMS = new Map(
  Object.entries({
    list: 'runs list',
    ls: 'runs list',
    ps: 'runs list --running',
    show: 'status',
    submit: 'runs submit',
    sft: 'train',
    finetune: 'train',
    'fine-tune': 'train',
  }),
);

/** @param args the words after `heliotrope` */
export async function withOwnCommand(args: readonly string[]): Promise<readonly string[]> {
  const options = { runs: { type: 'string' } } as const;
  const { tokens, values } = parseArgs({ args: [...args], options, strict: false, tokens: true });
  const verb = tokens.find((token) => token.kind === 'positional');
  if (verb === undefined) return args;
  const runs = String(values.runs ?? process.env.HELIOTROPE_RUNS ?? 'runs');
  const meant = SYNONYMS.get(verb.value) ?? (await chatCommand(verb.value, args[verb.index + 1], runs));
  return meant === undefined ? args : args.toSpliced(verb.index, 1, ...meant.split(' '));
}

/** `run MODEL` chats, and `serve RUN` serves a finished run for chat. Run files come first. */
async function chatCommand(verb: string, name: string | undefined, runs: string): Promise<string | undefined> {
  if (!['run', 'serve'].includes(verb) || name === undefined || /^-|^help$|\.ya?ml$/i.test(name)) return undefined;
  if (orUndefined(() => !statSync(name).isDirectory())) return undefined;
  const { findRun } = await import('../coordinator/run-folder/run-folder.ts');
  const folder = orUndefined(() => findRun(runs, name));
  if (verb === 'run') return folder !== undefined || name.includes('/') ? 'chat' : undefined;
  const { outcomeOf } = await import('./common/run-outcome.ts');
  return folder !== undefined && outcomeOf(folder).status === 'finished' ? 'chat --serve' : undefined;
}
