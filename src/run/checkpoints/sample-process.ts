import { constants, setPriority } from 'node:os';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { type GenerateOptions, generate } from '../../ml/training/generate.ts';
import { loadLanguageModel } from './trained-model.ts';

/** Lets the model of a folder continue a prompt, beside a run and behind it: `sampler.ts` starts this and reads what it prints. */

setPriority(constants.priority.PRIORITY_BELOW_NORMAL);
const [, , folder, options] = process.argv as unknown as [string, string, string, string];
const given = JSON.parse(options) as Omit<GenerateOptions, 'threads'>;
const { model, parameters, tokenizer } = loadLanguageModel(folder, folder);
const text = await generate(nodeRuntime(), model, parameters, tokenizer, { ...given, threads: 1 });
process.stdout.write(JSON.stringify(text));
