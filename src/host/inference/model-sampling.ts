/** The sampling settings that a model's authors recommend in its generation_config.json. */
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { modelChain } from '../../coordinator/config/model-chain.ts';
import { tryParseJson } from '../../util/attempt.ts';

export interface ModelSampling {
  readonly temperature?: number | undefined;
  readonly topK?: number | undefined;
  readonly topP?: number | undefined;
  /** The file's settings that would change an answer, and that generation does not implement. */
  readonly unsupported: readonly string[];
}

/** The value with which each setting has no effect. */
const NEUTRAL = { repetition_penalty: 1, no_repeat_ngram_size: 0, min_p: 0, typical_p: 1, num_beams: 1 };

const settingsSchema = z
  .looseObject({
    do_sample: z.boolean().optional().catch(undefined),
    temperature: z.number().min(0).optional().catch(undefined),
    top_k: z.int().min(1).optional().catch(undefined),
    top_p: z.number().positive().max(1).optional().catch(undefined),
  })
  .catch({});

/** An adapter without the file uses that of its base. As in vLLM, the values apply even if `do_sample` is absent. */
export function modelSampling(folder: string): ModelSampling {
  const file = modelChain(folder)
    .map((each) => path.join(each, 'generation_config.json'))
    .find((each) => existsSync(each));
  const settings = settingsSchema.parse(file && tryParseJson(readFileSync(file, 'utf8')));
  const { do_sample: samples, temperature = samples === true ? 1 : undefined } = settings;
  return {
    temperature: samples === false ? 0 : temperature,
    topK: settings.top_k,
    topP: settings.top_p,
    unsupported: Object.entries(NEUTRAL).flatMap(([name, neutral]) =>
      (settings[name] ?? neutral) === neutral ? [] : [name],
    ),
  };
}
