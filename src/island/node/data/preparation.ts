import { END_OF_TEXT } from '../../../data/bpe-training.ts';
import type { Scaling } from '../../../data/examples.ts';
import type { TableLayout } from '../../../data/tables/layout.ts';
import { type ReadOptions, TEXT_READER_VERSION } from '../../../data/text/corpus.ts';
import type { FilesBeside } from '../../../data/tokenizer/special-tokens.ts';
import { loadTokenizer, type Tokenizer } from '../../../data/tokenizer.ts';
import { HelioError } from '../../../util/errors.ts';
import type { ImagePreparation } from './image-data.ts';

/**
 * How a run's data become numbers: decided once by the coordinator, sent to every island, and kept with the model.
 */
export type Preparation =
  | {
      readonly kind: 'text';
      readonly tokenizerJson: string;
      /** Files of the tokenizer beside that one, as they are. */
      readonly beside?: FilesBeside;
      readonly endOfText?: string;
      /** The version of the text reader that the run began with; 1 where it is left out. */
      readonly reader?: number;
    }
  | {
      readonly kind: 'table';
      readonly layout: TableLayout;
      readonly scaling: Scaling;
      readonly shape: readonly number[];
      readonly outputs: number;
      /** Of a regression: what targets are trained as. Saved models predict in the targets' own units. */
      readonly targetScaling?: Scaling;
    }
  | ImagePreparation;

export type TextPreparation = Preparation & { readonly kind: 'text' };

export const tokenizerOf = ({ tokenizerJson, beside, endOfText }: TextPreparation): Tokenizer =>
  loadTokenizer(tokenizerJson, "the run's tokenizer", {
    ...(beside === undefined ? {} : { beside }),
    ...(endOfText === undefined ? {} : { endOfText }),
  });

/**
 * How a run reads text.
 *
 * @param reader of the run's preparation
 * @param tokenizer undefined while it is still to be trained
 * @throws HelioError HELIO-4006 for a reader of a newer Heliotrope
 */
export function readOptionsOf(reader: number | undefined, tokenizer: Tokenizer | undefined): ReadOptions {
  const version = reader ?? 1;
  if (version > TEXT_READER_VERSION)
    throw new HelioError(
      'HELIO-4006',
      `The run reads its text with reader ${version}, and this Heliotrope has ${TEXT_READER_VERSION}.`,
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
