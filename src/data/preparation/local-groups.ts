import { permutation } from '../../data/permutation.ts';
import { ReadingReport } from '../../data/reading-report.ts';
import type { Corpus, Document, ReadOptions } from '../../data/text/corpus.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { trustedFiles } from '../loading/data-files.ts';
import { isPacked, openJobCorpus } from '../loading/job-data.ts';
import { type Group, type Groups, skipInvalid } from './stream-slices.ts';

/** Small sections spread a long book over the epoch. A text file gets an end-of-text token where a section ends. */
const SECTION_BYTES = 2 ** 18;
/** Without an index, finding a section counts the lines of its file up to there, so a large file gets few sections. */
const UNINDEXED = { sectionsPerFile: 256, maxBytes: 2 ** 25 };

/** The training text of files on the host, in sections whose order is shuffled in each epoch. */
export function localGroups(job: Job, folder: string, options: ReadOptions, seeds: readonly number[]): Groups {
  let opened: { readonly corpus: Corpus; readonly sections: number } | undefined;
  let loaded: (Group & { readonly section: number }) | undefined;
  let findings = new ReadingReport();
  return async (ordinal, epoch, report) => {
    findings = report;
    if (opened === undefined) {
      const onInvalid = (error: unknown, source: string): void => skipInvalid(error, source, findings);
      const corpus = await openJobCorpus(job, trustedFiles(job, folder), { ...options, onInvalid });
      opened = { corpus, sections: sectionsIn(corpus, isPacked(job)) };
    }
    const { corpus, sections } = opened;
    if (ordinal >= sections) return undefined;
    const section = permutation(sections, ...seeds, epoch)(ordinal);
    if (loaded?.section !== section) {
      const lines = whole(corpus.section(section, sections).documents());
      loaded = { section, source: lines[0]?.source ?? '', lines };
    }
    return loaded;
  };
}

function sectionsIn({ files, training, records }: Corpus, isPacked: boolean): number {
  // The part of a text file in another section would become a record of its own.
  if (!isPacked && files.some(({ kind }) => kind === 'text')) return 1;
  const largest = files.reduce((max, { kind, bytes }) => (kind === 'lines' ? Math.max(max, bytes) : max), 0);
  const unindexed = records === undefined ? Math.min(UNINDEXED.maxBytes, largest / UNINDEXED.sectionsPerFile) : 0;
  return Math.max(1, Math.ceil(training.bytes / Math.max(SECTION_BYTES, unindexed)));
}

/** Joins the pieces in which a long text is read. */
function whole(pieces: Iterable<Document>): readonly Document[] {
  const documents: Document[] = [];
  let before = '';
  for (const piece of pieces) {
    if (piece.continues !== true) documents.push({ ...piece, text: before + piece.text });
    before = piece.continues === true ? before + piece.text : '';
  }
  return documents;
}
