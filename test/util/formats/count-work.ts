/**
 * Prints the work that each parser does on an input of the usual size, and on one ten times as large. Work is the number
 * of code blocks that V8 executes, also in libraries, so neither the machine's speed nor its load changes it. V8 counts
 * only in code that is compiled after it was asked to, so this runs in a process of its own.
 */
import { Session } from 'node:inspector/promises';
import { rowOf, workbookOf } from './workbook-writer.ts';

const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
const { z } = await import('zod');
const { parseYaml } = await import('../../../src/util/formats/yaml-document.ts');
const { parseTableBytes } = await import('../../../src/util/formats/table-file.ts');
const { parseWorkbook } = await import('../../../src/util/formats/workbook.ts');
const { readClassList } = await import('../../../src/host/user-input/class-list.ts');
const { HelioError } = await import('../../../src/util/errors.ts');

const list = (count: number, item: (i: number) => string, between = ''): string =>
  Array.from({ length: count }, (_, i) => item(i)).join(between);
const source = { name: 'The table', code: 'HELIO-1003' } as const;
const schema = z.strictObject({ data: z.string() });
const runFile = (text: string) => () =>
  parseYaml(text, { file: 'run.yaml', schema, code: 'HELIO-1001', published: '' });
const table = (text: string) => () => parseTableBytes(Buffer.from(text), { source });
const classList = (content: string | Uint8Array) => () => readClassList(Buffer.from(content));
const workbook = (bytes: Uint8Array) => () => parseWorkbook(bytes, { source }, 2 ** 29);

/** Each makes an input of `scale` times the usual size, and returns the call that reads it. */
const INPUTS: Readonly<Record<string, (scale: number) => () => unknown>> = {
  'JSON keys': (scale) => runFile(`{${list(200 * scale, (i) => `"w${i}":${i}`, ',')}}`),
  'YAML keys': (scale) => runFile(list(200 * scale, (i) => `w${i}: ${i}\n`)),
  'YAML aliases': (scale) => runFile(list(100 * scale, (i) => `a${i}: &a${i} 1\nb${i}: *a${i}\n`)),
  'YAML ordered map': (scale) => runFile(`data: !!omap\n${list(100 * scale, (i) => `- w${i}: 1\n`)}`),
  'YAML keys in keys': (scale) => runFile(`${'{ '.repeat(9 * scale)}a${': 1 }'.repeat(9 * scale)}`),
  'empty headings': (scale) => classList(`Name${','.repeat(800 * scale)}\n${list(190 * scale, (i) => `Pupil ${i}\n`)}`),
  'repeated headings': (scale) => table(`x${',a'.repeat(100 * scale)}\n${list(100 * scale, (i) => `${i},1\n`)}`),
  'wide totals': (scale) => table(`a,b\n${list(200 * scale, () => 'x,0\n')}Total${',0'.repeat(200 * scale)}\n`),
  'a stray mark': (scale) => {
    const mark = `<c r="${scale === 1 ? 'BKA' : 'XFD'}1" t="inlineStr"><is><t>x</t></is></c></row>`;
    const names = list(190 * scale, (i) => rowOf(i + 2, [`Pupil ${i}`]));
    return classList(workbookOf({ list: rowOf(1, ['Name']).replace('</row>', mark) + names }));
  },
  'workbook rows': (scale) => workbook(workbookOf({ a: list(100 * scale, (i) => rowOf(i + 1, [`n${i}`, i % 7])) })),
  'a long cell': (scale) => workbook(workbookOf({ a: rowOf(1, ['a', 'b']) + rowOf(2, ['x'.repeat(1e6 * scale), 1]) })),
};

async function workOf(read: () => unknown): Promise<number> {
  try {
    await read();
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
  }
  const { result } = await session.post('Profiler.takePreciseCoverage');
  const blocks = result.flatMap(({ functions }) => functions.flatMap(({ ranges }) => ranges));
  return blocks.reduce((sum, { count }) => sum + count, 0);
}

const reads = Object.entries(INPUTS).map(([name, input]) => ({ name, usual: input(1), large: input(10) }));
// Each reading of the counters resets them.
await workOf(() => {});
const work: Record<string, readonly number[]> = {};
for (const { name, usual, large } of reads) work[name] = [await workOf(usual), await workOf(large)];
console.log(JSON.stringify(work));
