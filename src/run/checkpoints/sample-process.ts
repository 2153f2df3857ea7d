import { constants, setPriority } from 'node:os';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { type GenerateOptions, generate } from '../../ml/inference/generate.ts';
import { loadLanguageModel } from './trained-model.ts';

/** Low-priority child process that prints a text sample from a model folder. `sampler.ts` starts it. */

setPriority(constants.priority.PRIORITY_BELOW_NORMAL);
const [, , folder, options] = process.argv as unknown as [string, string, string, string];
const given = JSON.parse(options) as Omit<GenerateOptions, 'threads'>;
const { model, parameters, tokenizer } = loadLanguageModel(folder, folder);
const text = await generate(nodeRuntime(), model, parameters, tokenizer, { ...given, threads: 1 });
process.stdout.write(JSON.stringify(text));
