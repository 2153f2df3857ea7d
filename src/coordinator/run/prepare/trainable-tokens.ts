/** Gives a base model rows for the tokenizer's new tokens, and chooses the token rows that a LoRA run trains. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { placeOfModel } from '../../../data/hub/model.ts';
import type { DataSummary } from '../../../data/preparation/data-summary.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { MAX_TRAINABLE_TOKENS } from '../../../exchange/protocol/run-file/model.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { jobModelOf, rowsFor } from '../../../ml/layout/layout.ts';
import { moduleOf } from '../../../ml/models/lora.ts';
import { loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import { type BaseWeights, tokenTablesOf, untrainedTokens, withVocabulary } from '../../../ml/models/vocabulary.ts';
import { integer } from '../../../util/format.ts';
import { ModelSettingError } from '../../../util/setting-error.ts';
import { tokenizerFolderOf } from '../../config/model-chain.ts';

interface TextData extends Pick<DataSummary, 'preparation'> {
  /** The ids in a sample of the training data, if the host has tokenized one. */
  readonly tokenIds?: ReadonlySet<number> | undefined;
}

export interface BaseWithTokens {
  readonly job: Job;
  readonly parameters: BaseWeights['parameters'];
  readonly notices: readonly string[];
}

/**
 * @param job with its final learning rates
 * @param isNew false for a resumed run, which keeps the rows that it started with
 * @throws HelioError HELIO-1002 if `model.lora.trainableTokens` names an unknown token, or there are too many
 */
export function withTrainableTokens(
  job: Job,
  dataFolder: string,
  base: BaseWeights,
  tokenizer: Tokenizer,
  data: TextData,
  isNew: boolean,
): BaseWithTokens {
  const stored = base.model.vocabularySize;
  const { model, parameters } = withVocabulary(base, rowsFor(base.model, tokenizer.vocabularySize));
  const grown = range(stored, model.vocabularySize);
  const sized = grown.length === 0 ? job : { ...job, model: { ...job.model, ...jobModelOf(model) } };
  if (!isNew) return { job: sized, parameters, notices: [] };
  const notices =
    grown.length === 0
      ? []
      : [
          `The base model has no embedding for ${listed(grown, tokenizer)}, so its vocabulary grows from ${integer(stored)} to ${integer(model.vocabularySize)} tokens. New rows start at the mean embedding.`,
        ];
  if (job.model.lora === undefined) return { job: sized, parameters, notices };

  const { tokenRows: _, ...lora } = job.model.lora;
  const named = lora.trainableTokens?.map((token) => idOf(token, tokenizer, model.vocabularySize));
  const added = distinct([
    ...grown,
    ...(named === undefined ? redefinedTokens(job, dataFolder, tokenizer, stored) : []),
  ]);
  const untrained =
    named === undefined ? neededTokens(job, base, tokenizer, data).filter((id) => !added.includes(id)) : [];
  const ids = distinct([...added, ...untrained, ...(named ?? [])]);
  if (ids.length === 0) return { job: { ...sized, model: { ...sized.model, lora } }, parameters, notices };
  if (ids.length > MAX_TRAINABLE_TOKENS)
    throw new ModelSettingError(
      ['model.lora.trainableTokens', 'tokenizer.path'],
      `The run would train the rows of ${integer(ids.length)} new or untrained tokens, and the limit is ${integer(MAX_TRAINABLE_TOKENS)}.`,
      'Resize the model with resize_token_embeddings in transformers, then set model.lora.modulesToSave to [embed_tokens, lm_head] and model.lora.trainableTokens to [].',
    );
  const reasons = [
    [untrained, 'which the data use but the base model never learned'],
    [added, 'which the base model does not know'],
    [distinct(named ?? []).filter((id) => !added.includes(id)), 'as model.lora.trainableTokens says'],
  ] as const;
  const why = reasons.flatMap(([some, reason]) => (some.length > 0 ? [`${listed(some, tokenizer)}, ${reason}`] : []));
  const tokenRows = { modules: tokenTablesOf(parameters.sources).map(moduleOf), ids, scale: scaleOf(job, model.width) };
  return {
    job: { ...sized, model: { ...sized.model, lora: { ...lora, tokenRows } } },
    parameters,
    notices: [...notices, `Besides the adapters, the run trains the embedding rows of ${why.join('; and of ')}.`],
  };
}

/** The added tokens that the data use and the base never trained. Rare ordinary tokens are left alone. */
function neededTokens(
  job: Job,
  { model, parameters }: BaseWeights,
  tokenizer: Tokenizer,
  { preparation, tokenIds }: TextData,
): readonly number[] {
  // Rewards cannot teach a token that the policy never samples.
  if (job.rl !== undefined || preparation.kind !== 'text') return [];
  const { added_tokens: listedTokens } = JSON.parse(preparation.tokenizerJson) as {
    added_tokens?: readonly { id: number }[];
  };
  const declared = new Set(listedTokens?.map(({ id }) => id));
  const reserved = range(0, model.vocabularySize).filter(
    (id) => declared.has(id) || tokenizer.isSpecial(id) || tokenizer.tokenOf(id) === undefined,
  );
  // Islands learn the ids, so under differential privacy the choice must not depend on the records.
  const seen = isPrivate(job) ? undefined : tokenIds;
  const isInTemplate = (id: number): boolean => {
    const token = tokenizer.tokenOf(id);
    return token !== undefined && tokenizer.chatTemplate?.includes(token) === true;
  };
  // The host's sample says little about the islands' own data.
  const usesTemplate = seen === undefined || job.data.private;
  const isUsed = (id: number): boolean =>
    seen?.has(id) === true ||
    (usesTemplate && (isInTemplate(id) || tokenizer.before.includes(id) || tokenizer.after.includes(id)));
  return untrainedTokens(parameters, reserved.filter(isUsed), reserved);
}

/** The ids below `rows` that the run's tokenizer spells differently from the base model's, such as former padding. */
function redefinedTokens(job: Job, dataFolder: string, tokenizer: Tokenizer, rows: number): readonly number[] {
  if (Object.keys(job.tokenizer).length === 0) return [];
  const folder = tokenizerFolderOf(placeOfModel(job.model.base!, dataFolder));
  if (!existsSync(path.join(folder, 'tokenizer.json'))) return [];
  const original = loadFolderTokenizer(folder).tokenizer;
  return range(0, Math.min(rows, tokenizer.vocabularySize)).filter(
    (id) => tokenizer.tokenOf(id) !== original.tokenOf(id),
  );
}

/**
 * The rows' minimum peak learning rate, times the model's width. An AdamW step moves a logit by about the learning rate
 * times the width, so an end token can overtake its rivals in a few dozen steps at any size.
 */
const RATE_TIMES_WIDTH = 2;

/** DPO and RL keep their low rates. Differential privacy would scale its noise too, and SGD's step is not normalized. */
function scaleOf(job: Job, width: number): number {
  const { optimizer, rate, adamRate } = job.inner;
  if (optimizer === 'sgd' || (job.dpo ?? job.rl) !== undefined || isPrivate(job)) return 1;
  const scale = RATE_TIMES_WIDTH / width / (optimizer === 'muon' ? adamRate : rate);
  return Math.min(MAX_SCALE, Math.max(1, Number(scale.toPrecision(2))));
}
/** The scale also multiplies the rows' gradient, which must not dominate gradient clipping. */
const MAX_SCALE = 32;

const isPrivate = ({ inner, outer }: Job): boolean =>
  (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined;

function idOf(token: string | number, tokenizer: Tokenizer, rows: number): number {
  const id = typeof token === 'string' ? tokenizer.idOf(token) : token;
  if (id !== undefined && id < rows) return id;
  throw new ModelSettingError(
    ['model.lora.trainableTokens'],
    `model.lora.trainableTokens lists ${JSON.stringify(token)}, which is not a token of the model.`,
    `Write a token as tokenizer.json spells it, or give an id below ${rows}.`,
  );
}

const range = (begin: number, end: number): number[] => Array.from({ length: end - begin }, (_, i) => begin + i);
const distinct = (ids: readonly number[]): number[] => [...new Set(ids)].sort((a, b) => a - b);

const MAX_LISTED = 8;

function listed(ids: readonly number[], tokenizer: Tokenizer): string {
  const shown = ids.slice(0, MAX_LISTED).map((id) => JSON.stringify(tokenizer.tokenOf(id) ?? id));
  return shown.join(', ') + (ids.length > MAX_LISTED ? ` and ${integer(ids.length - MAX_LISTED)} more tokens` : '');
}
