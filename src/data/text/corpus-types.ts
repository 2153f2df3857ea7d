import type { SplitRule } from '../row-order.ts';
import type { CorpusKind } from './corpus-files.ts';
import type { NormalizedFile } from './normalize-file.ts';
import type { Document, RecordOptions } from './records.ts';

export interface ReadOptions extends Omit<RecordOptions, 'report'> {
  /** Where converted copies of files are cached. Default: a temporary folder. */
  readonly folder?: string;
  /** How records are split and ordered. Default: by their position in the files. */
  readonly split?: SplitRule | undefined;
  /** Bytes of records up to which they are ordered by content. Default: `MAX_INDEXED_BYTES` in `corpus-order.ts`. */
  readonly maxIndexedBytes?: number;
  /** If set, an invalid record is passed here and skipped. */
  readonly onInvalid?: (error: unknown, source: string) => void;
}

/** A file of a corpus: one text document, or one document per line. */
export interface CorpusFile extends NormalizedFile {
  readonly bytes: number;
  readonly kind: CorpusKind;
  /** The number of non-blank lines in JSON Lines; 0 for plain text. */
  readonly documents: number;
}

/** A subset of a corpus. Each call of `documents` streams it from the files again. */
export interface Passages {
  /** Bytes of text; estimated for JSON Lines. */
  readonly bytes: number;
  readonly files: readonly CorpusFile[];
  documents(): Iterable<Document>;
}

export interface Corpus {
  readonly files: readonly CorpusFile[];
  readonly training: Passages;
  readonly validation: Passages;
  /** Shard `index` of `count` of the training text. Shards have nearly equal sizes in bytes. */
  shard(index: number, count: number): Passages;
  /** Like `shard`, but contiguous in a corpus that is too large to index, so that it is read without the rest. */
  section(index: number, count: number): Passages;
  /** Present if the records are ordered by content. The first call parses all of them. */
  readonly records?: () => IndexedRecords;
}

/** The training records of a corpus, by their place in `training`. */
export interface IndexedRecords {
  readonly count: number;
  /** The number of training and held-out records that repeat an earlier one. */
  readonly copies: number;
  readonly distinct: number;
  documents(first: number, count: number): Iterable<Document>;
}
