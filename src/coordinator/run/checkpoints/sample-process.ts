import { openInference, withFullContext } from '../../../ml/engine-choice/open-inference.ts';
import { type GenerateOptions, promptAndText } from '../../../ml/inference/generate.ts';
import { lowerBackgroundPriority } from '../../../util/priority.ts';
import { loadLanguageModel } from './trained-model.ts';

/** Low-priority child process that prints a text sample from a model folder. `sampler.ts` starts it. */

lowerBackgroundPriority();
const [, , folder, options] = process.argv as unknown as [string, string, string, string];
const given = JSON.parse(options) as Omit<GenerateOptions, 'threads'>;
const { model, parameters, tokenizer } = loadLanguageModel(folder, folder);
// The GPU is left to the islands.
const engine = await openInference(withFullContext(model, model.contextLength), parameters, {
  purpose: 'text',
  device: 'cpu',
  threads: 1,
});
const text = await promptAndText(engine, tokenizer, { ...given, threads: 1 }).finally(() => engine.release());
process.stdout.write(JSON.stringify(text));
