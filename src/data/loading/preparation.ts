import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { FORMATS } from '../../util/stored-formats.ts';
import { END_OF_TEXT } from '../bpe-training.ts';
import type { Scaling } from '../examples.ts';
import { lazyTokenizer, type TokenizerFacts } from '../lazy-tokenizer.ts';
import type { SplitRule } from '../row-order.ts';
import type { TableLayout } from '../tables/layout.ts';
import type { PiecewiseEncoding } from '../tables/piecewise.ts';
import type { ReadOptions } from '../text/corpus.ts';
import { SINGLE_PRECISION_READER } from '../text/field-names.ts';
import type { FilesBeside } from '../tokenizer/special-tokens.ts';
import { loadTokenizer, type Tokenizer } from '../tokenizer.ts';
import type { ClassifierPreparation } from './classifier-data.ts';
import type { ImagePreparation } from './image-data.ts';

/** A run's data preprocessing. The host decides it once, sends it to every island and saves it with the model. */
export type Preparation =
  | {
      readonly kind: 'text';
      readonly tokenizerJson: string;
      /** The other tokenizer files, such as tokenizer_config.json, verbatim. */
      readonly beside?: FilesBeside;
      readonly endOfText?: string;
      /** The text reader version that the run started with. Default: 1. */
      readonly reader?: number;
      /** The version for an island's own files, in runs of 0.7.0. Default: `reader`. */
      readonly ownReader?: number;
      /** Absent if rows are split by position: in streamed runs, and in runs that began before version 0.4.0. */
      readonly split?: SplitRule;
      /** Present if the run's length was derived from it, so that a resumed run need not count again. */
      readonly epoch?: EpochSize;
      /** The hash of the local files of `data.validation`, which must not change during the run. */
      readonly validationSha256?: string;
      /** The hash of the local training files. Absent with private data, and in runs of earlier versions. */
      readonly trainingSha256?: string;
      /** The sources of a mixture, in the order of `data.sources`. The other members then describe no data. */
      readonly sources?: readonly PreparedSource[];
    }
  | {
      readonly kind: 'table';
      readonly layout: TableLayout;
      readonly scaling: Scaling;
      readonly shape: readonly number[];
      readonly outputs: number;
      /** For regression: how targets are scaled in training. Saved models predict in the original units. */
      readonly targetScaling?: Scaling;
      /** Applied after `scaling`. `shape` includes its ramps. */
      readonly piecewise?: PiecewiseEncoding;
      readonly trainingSha256?: string;
      readonly validationSha256?: string;
      readonly split?: SplitRule;
    }
  | ImagePreparation
  | ClassifierPreparation;

/** The content of `preparation.json`. Its number is `fileFormat`, because images have a `format`. */
export const preparationFileText = (preparation: object): string =>
  `${JSON.stringify({ fileFormat: FORMATS.preparation, ...preparation }, null, 2)}\n`;

/** The size of the training text: in tokens if it is packed, and otherwise in records or pairs. */
export interface EpochSize {
  /** The size of the text that was counted. */
  readonly bytes: number;
  readonly unit: 'tokens' | 'records';
  readonly count: number;
  /** Set if islands that read the files tokenize records on demand (`data/text/record-rows.ts`). */
  readonly paddedTokens?: number;
}

export type TextPreparation = Preparation & { readonly kind: 'text' };

const READING_KEYS = [
  'reader',
  'ownReader',
  'split',
  'epoch',
  'validationSha256',
  'trainingSha256',
  'sources',
] as const;

/** How a run reads its text, apart from the tokenizer. It is stored in `preparation.json`. */
export type Reading = Pick<TextPreparation, (typeof READING_KEYS)[number]>;

type MaybeReading = { readonly [Key in keyof Reading]: Reading[Key] | undefined };

export const readingOf = (preparation: MaybeReading): Reading =>
  Object.fromEntries(READING_KEYS.flatMap((key) => (preparation[key] === undefined ? [] : [[key, preparation[key]]])));

/** The tokenizer of `preparation`, with another way of reading. */
export function withReading(preparation: TextPreparation, reading: MaybeReading): TextPreparation {
  const tokenizer = Object.entries(preparation).filter(([key]) => !READING_KEYS.some((known) => known === key));
  return { ...(Object.fromEntries(tokenizer) as TextPreparation), ...readingOf(reading) };
}

/** A source of a mixture, as measured when the run began. The data order depends on these values. */
export interface PreparedSource extends Omit<Reading, 'sources'> {
  readonly name: string;
  /** The sequence length at which the source was measured. */
  readonly context: number;
  /** Rows (or pairs) in one epoch; an estimate for a large source. */
  readonly rows: number;
  /** Mean loss targets of a row (or pair). */
  readonly tokensPerRow: number;
  /** The source's weight in the run's validation loss. Set once the run's length is known. */
  readonly validationWeight?: number;
}

/** The split rule of a new run. */
export const splitRuleFor = ({ inner, data }: Pick<Job, 'inner' | 'data'>): SplitRule =>
  inner.differentialPrivacy !== undefined ? 'independent' : 'paths' in data ? 'stratified' : 'by-input';

export const tokenizerOf = (preparation: TextPreparation): Tokenizer =>
  deferred.get(preparation) ?? parseTokenizer(preparation);

const parseTokenizer = ({ tokenizerJson, beside, endOfText }: TextPreparation): Tokenizer =>
  loadTokenizer(tokenizerJson, "the run's tokenizer", {
    ...(beside === undefined ? {} : { beside }),
    ...(endOfText === undefined ? {} : { endOfText }),
  });

const deferred = new WeakMap<TextPreparation, Tokenizer>();

/** Makes {@link tokenizerOf} answer from facts that another process has found. */
export function deferTokenizer(preparation: TextPreparation, facts: TokenizerFacts): Tokenizer {
  const tokenizer = lazyTokenizer(facts, () => parseTokenizer(preparation));
  deferred.set(preparation, tokenizer);
  return tokenizer;
}

/** Whether this thread serves others, and must not use the run's tokenizer or chat template. */
export const isDeferred = (preparation: object | undefined): preparation is TextPreparation =>
  deferred.has(preparation as TextPreparation);

/**
 * The options with which a run reads text.
 *
 * @param reader version, from the run's preparation
 * @param tokenizer undefined before it is trained
 * @throws HelioError HELIO-4006 if the reader version is newer than this program's
 */
export function readOptionsOf(reader: number | undefined, tokenizer: Tokenizer | undefined): ReadOptions {
  const version = reader ?? 1;
  if (version > SINGLE_PRECISION_READER)
    throw new HelioError(
      'HELIO-4006',
      `The run reads its text with reader ${version}, and this Heliotrope has ${SINGLE_PRECISION_READER}.`,
      'Install the version that the host has.',
    );
  if (tokenizer === undefined) return { version, addedTokens: { end: END_OF_TEXT } };
  const begin = tokenizer.before.length === 1 ? tokenizer.tokenOf(tokenizer.before[0]!) : undefined;
  return {
    version,
    hasChatTemplate: tokenizer.chatTemplate !== undefined,
    addedTokens: { begin, end: tokenizer.endOfText },
  };
}

/** The options with which an existing run reads and splits its text. */
export const runReadOptions = (
  { reader, split }: Pick<TextPreparation, 'reader' | 'split'>,
  tokenizer: Tokenizer | undefined,
): ReadOptions => ({ ...readOptionsOf(reader, tokenizer), split });
