/** Reports text that occurs in both the training and the validation data, where validation rewards memorizing it. */
import path from 'node:path';
import type { SplitRule } from '../../data/row-order.ts';
import type { Corpus } from '../../data/text/corpus.ts';
import { digestOf } from '../../data/text/record-index.ts';
import { count, integer } from '../../util/format.ts';

/** With fewer different records, the copies of one are too much to hold out. */
const MIN_DISTINCT_RECORDS = 5;

export function needsGrouping({ records }: Corpus): boolean {
  const { copies = 0, distinct = 0 } = records?.() ?? {};
  return copies > 0 && distinct >= MIN_DISTINCT_RECORDS;
}

export function copyNotices({ records }: Corpus, rule: SplitRule | undefined, share: number): readonly string[] {
  const copies = records?.().copies ?? 0;
  if (copies === 0) return [];
  const effect =
    rule !== 'grouped' && share > 0
      ? `With ${rule === 'independent' ? 'DP-SGD' : 'so few different records'}, copies may be on both sides of the split, and the validation loss too low.`
      : `Each copy is trained on${share > 0 ? ', unless all copies of the record are held out' : ''}.`;
  return [`Copies of other records: ${integer(copies)}. ${effect}`];
}

/** For a run with `data.validation`. */
export function overlapNotices({ training, validation }: Corpus): readonly string[] {
  const held = Array.from(validation.documents(), (document) => ({ key: digestOf(document), source: document.source }));
  const unseen = new Set(held.map(({ key }) => key));
  for (const document of training.documents()) unseen.delete(digestOf(document));
  const seen = held.filter(({ key }) => !unseen.has(key));
  if (seen.length === 0) return [];
  return [
    `The training data also have ${integer(seen.length)} of ${count(held.length, 'validation record')}, such as ${seen[0]!.source}. The validation loss is then too low, and favors an overfitted model: remove them from one side.`,
  ];
}

/** The files from which a source takes its training and its validation data. */
export interface SplitFiles {
  readonly trained: readonly string[];
  readonly validated: readonly string[];
}

/** For a mixture, whose sources are split independently. */
export function sharedFileNotices(names: readonly string[], sources: readonly SplitFiles[]): readonly string[] {
  const trainedBy = sources.map(({ trained }) => new Set(trained));
  return sources.flatMap(({ validated }, i) => {
    const other = trainedBy.findIndex((trained, j) => j !== i && validated.some((file) => trained.has(file)));
    if (other < 0) return [];
    const file = path.basename(validated.find((each) => trainedBy[other]!.has(each))!);
    return [
      `The source ${names[i]} takes validation data from ${file}, which the source ${names[other]} trains on. The validation loss may then be too low: list each file in one source only, or give ${names[i]} separate validation data.`,
    ];
  });
}
