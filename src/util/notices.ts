/**
 * A notice is a sentence for the user. One that a program acts on also has a code, so that its wording is free to
 * change. A callback that only prints may ignore the code, but one that forwards notices must pass it on.
 */

/** The island trains in another way than expected, which the user must learn even from a quiet island. */
const WARNING_CODES = [
  'engine-fallback',
  'precision-fallback',
  'eight-bit-products',
  'base-not-quantized',
  'damaged-checkpoint',
  'privacy-budget',
] as const;

export type NoticeCode =
  | (typeof WARNING_CODES)[number]
  /** The island has started or resumed training. */
  | 'training'
  /** The owner's energy policy has allowed or stopped training. */
  | 'policy-decision'
  /** The site file was read again, whether or not it was valid. */
  | 'site-file-changed'
  /** A provider's routine offer, bid or lease, in the market's terms. */
  | 'market-progress'
  /** A long command has begun its next stage. */
  | 'stage'
  /** Concerns only the host's machine, such as its disk, database or keys. */
  | 'operator-only'
  /** An optional output of a run could not be written. This notice and the next three may quote an error's remedy. */
  | 'output-failed'
  /** The host could not score the run's tasks. */
  | 'scoring-failed'
  /** The host could not store streamed data. */
  | 'stream-storage-failed'
  /** The host could not check rented work. */
  | 'verification-failed';

export type Say = (sentence: string, code?: NoticeCode) => void;

export interface Notice {
  readonly sentence: string;
  readonly code?: NoticeCode | undefined;
  /** The text that a log shows before the sentence, such as the island's name. */
  readonly prefix?: string | undefined;
}

export const isWarning = (code: NoticeCode | undefined): boolean => WARNING_CODES.some((each) => each === code);

export const lineOf = ({ prefix = '', sentence }: Notice): string => prefix + sentence;
