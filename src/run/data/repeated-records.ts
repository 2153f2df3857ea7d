/** Reports text that occurs in both the training and the validation data, where validation rewards memorizing it. */
import { keysOfTexts } from '../../data/row-order.ts';
import type { Corpus, Document } from '../../data/text/corpus.ts';
import { contentOf } from '../../data/text/record-index.ts';
import { count, integer } from '../../util/format.ts';

const keyOf = (document: Document): number => keysOfTexts(1, () => contentOf(document))[0]!;

/** For a run with `data.validation`. */
export function overlapNotices({ training, validation }: Corpus): readonly string[] {
  const held = Array.from(validation.documents(), (document) => ({ key: keyOf(document), source: document.source }));
  const unseen = new Set(held.map(({ key }) => key));
  for (const document of training.documents()) unseen.delete(keyOf(document));
  const seen = held.filter(({ key }) => !unseen.has(key));
  if (seen.length === 0) return [];
  return [
    `The training data also have ${integer(seen.length)} of ${count(held.length, 'validation record')}, such as ${seen[0]!.source}. The validation loss is then too low, and favors an overfitted model: remove them from one side.`,
  ];
}
