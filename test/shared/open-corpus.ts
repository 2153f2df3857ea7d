import { type Corpus, openFiles, openWhole, type Passages } from '../../src/data/text/corpus.ts';
import { filesOf } from '../../src/data/text/corpus-files.ts';

/**
 * Opens the files that match `patterns`; see {@link openFiles}.
 *
 * @param base the folder that relative patterns start from
 * @throws HelioError HELIO-1003 if a pattern matches nothing, or a file is empty, unreadable or not text
 */
export const openCorpus = (patterns: readonly string[], base: string, share: number): Corpus =>
  openFiles(
    patterns.flatMap((pattern) => filesOf(pattern, base)),
    share,
  );

/** All documents of the matching files, without a validation split. */
export const openDocuments = (patterns: readonly string[], base: string): Passages =>
  openWhole(patterns.flatMap((pattern) => filesOf(pattern, base)));
