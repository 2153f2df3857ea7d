import path from 'node:path';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { openWhole } from '../../src/data/text/corpus.ts';
import { filesOf } from '../../src/data/text/corpus-files.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { type Figure, median } from '../common/figures.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { chatFigures } from './chats.ts';
import { startUpFigures } from './start-up.ts';
import { tableFigures } from './table-reading.ts';

const SECTIONS: readonly Section[] = [
  { id: 'text', figures: textFigures },
  { id: 'tables', figures: ({ short }) => tableFigures(short) },
  { id: 'chats', figures: chatFigures },
  { id: 'start-up', figures: startUpFigures },
];

export const data = (options: BenchOptions): Promise<boolean> => runSections('data', SECTIONS, options);

/** Throughput of tokenizer training and encoding on six novels. */
async function textFigures({ short }: BenchOptions): Promise<readonly Figure[]> {
  const folder = path.resolve(import.meta.dirname, '../../data/austen');
  const documents = [...openWhole(filesOf('*.txt', folder)).documents()];
  const texts = documents.map((d) => d.text);
  const megabytes = texts.reduce((sum, text) => sum + Buffer.byteLength(text), 0) / 1e6;
  const rounds = short ? 3 : 7;
  const figures: Figure[] = [];
  for (const vocabulary of [1024, 8192]) {
    const learning: number[] = [];
    const encoding: number[] = [];
    for (let i = 0; i < rounds; i++) {
      const startMs = performance.now();
      const json = JSON.stringify(trainBpe(texts, vocabulary));
      learning.push(megabytes / ((performance.now() - startMs) / 1000));
      const tokenizer = loadTokenizer(json, 'bench');
      const encodeMs = performance.now();
      tokenize(tokenizer, documents);
      encoding.push(megabytes / ((performance.now() - encodeMs) / 1000));
    }
    const speed = median(learning);
    figures.push(
      {
        id: `data.bpe-${vocabulary}.learning`,
        value: speed,
        unit: 'MB/s',
        target: '≥ 5 MB/s',
        met: speed >= 5,
        note: `${megabytes.toFixed(1)} MB of text, median of ${rounds}`,
      },
      {
        id: `data.bpe-${vocabulary}.encoding`,
        value: median(encoding),
        unit: 'MB/s',
        target: null,
        met: null,
        note: '',
      },
    );
  }
  return figures;
}
