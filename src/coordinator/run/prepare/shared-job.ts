import path from 'node:path';
import { hubNameOf } from '../../../data/hub/model.ts';
import { namedData, withData } from '../../../data/loading/data-access.ts';
import { isMixture, validationShapeOf } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';

/** Placeholder for a path on the host. */
export const WITHHELD = 'withheld';

/**
 * The job as it is sent to islands, without the host's paths. Islands get data from the coordinator or have their own.
 * The base model, weights and tokenizer are transferred, so only their names remain.
 */
export function sharedJob(job: Job): Job {
  // Released islands reject this key. Islands check the base against the hash of its offer.
  const { baseSha256: _baseSha256, ...model } = job.model;
  // Islands get the template with the tokenizer's files, and released islands reject the key.
  const { chatTemplate: _chatTemplate, ...tokenizer } = job.tokenizer;
  // Islands must not learn what the tenant is willing to pay. Only the host uses tasks and trackers, and publishes.
  const { market: _market, tasks: _tasks, reportTo: _reportTo, publish, draft: _draft, ...others } = job;
  const shared = { ...others, ...(publish?.toIslands === true && { publish: { toIslands: true } }) };
  const { prompt: _prompt, chat: _chat, ...sample } = job.sample;
  // Released islands reject these keys too.
  const { divergence: _divergence, totalSteps: _totalSteps, ...stop } = job.stop;
  const { keepBest: _keepBest, ...checkpoints } = job.checkpoints;
  const { elastic: _elastic, sliceElements: _sliceElements, fastLinkCodec: _fastLinkCodec, ...merging } = job.outer;
  const { gainExponent: _gain, targetRounds: _rounds, maxTrafficGB: _cap, warmStart: _warm, ...rounds } = merging;
  const { maxInnerRateFactor: _factor, ...outer } = rounds;
  // Islands get what these two resolve to: `tokenRows` and `experts`.
  const { trainableTokens: _trainableTokens, expertRank: _expertRank, ...lora } = model.lora ?? {};
  // Islands of version 0.2.0 require `labels`, which an image folder does not have.
  const paths = 'paths' in job.data ? 1 : 'images' in job.data ? 2 : namedData(job).length;
  const hidden = Array.from({ length: paths }, () => WITHHELD);
  return {
    ...withData(
      { ...shared, stop, checkpoints, outer, data: withoutReaderSettings(withoutValidationSettings(job.data)) },
      hidden,
    ),
    model: {
      ...model,
      ...(model.lora && { lora: lora as typeof model.lora }),
      ...(model.base === undefined ? {} : { base: hubNameOf(model.base) ?? (path.basename(model.base) || 'base') }),
      ...(model.weights === undefined ? {} : { weights: path.basename(model.weights) || 'weights' }),
    },
    // Islands must read every validation row of a mixture: a sample of them would mix the sources.
    ...(isMixture(job) && { evaluation: { ...job.evaluation, tokens: validationShapeOf(job).paddedTokens } }),
    // The prompt is withheld, because it may be taken from the host's data.
    sample,
    // A reward's pattern or schema would tell islands the answer.
    ...(job.rl && { rl: { ...job.rl, reward: undefined, heldOut: undefined, answerField: undefined } }),
    tokenizer: 'path' in tokenizer ? { path: path.basename(tokenizer.path) || 'tokenizer.json' } : tokenizer,
  };
}

/** Released islands reject `validation` and a fraction of 0. In such a run, no island splits the data by this job. */
function withoutValidationSettings(data: Job['data']): Job['data'] {
  if (!('heldOut' in data)) return data;
  const heldOut = data.heldOut || Number.EPSILON;
  const { validation: _, ...rest } = data;
  return { ...rest, heldOut };
}

/** Islands read tables and images through the run's preparation, and must not learn the names of ignored columns. */
function withoutReaderSettings(data: Job['data']): Job['data'] {
  if ('images' in data) {
    const { size: _, ...rest } = data;
    return rest;
  }
  if ('classes' in data) {
    const { classes: _, ...rest } = data;
    return withoutReaderSettings(rest);
  }
  if (!('table' in data)) return data;
  const { columns: _, decimal: __, dateOrder: ___, numericEncoding: ____, ...rest } = data;
  return rest;
}
