/** Our parsers of what users send either return or throw a HelioError, whatever the input. */
import { strFromU8, strToU8, unzipSync, zipSync } from 'fflate';
import { expect, it } from 'vitest';
import { LineCounter, parseDocument } from 'yaml';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { descriptionIn } from '../../../src/coordinator/run/prepare/external/described-model.ts';
import { chatTemplate } from '../../../src/data/chat/template.ts';
import { csvRecords } from '../../../src/data/text/table-records.ts';
import { chatSchema, generationOf } from '../../../src/host/openai/chat-request.ts';
import { jobRequestSchema, runFileOf, settingsOf } from '../../../src/host/openai/job-format.ts';
import { parseJson } from '../../../src/host/openai/wire.ts';
import { readClassList } from '../../../src/host/user-input/class-list.ts';
import { planImport } from '../../../src/host/user-input/import-plan.ts';
import { readTenantSweep, requireTenantRunFile } from '../../../src/host/user-input/run-file-limits.ts';
import { openBytes, type Safetensors } from '../../../src/ml/tensor/safetensors.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { parseJsonRecord, splitJsonRecords } from '../../../src/util/formats/json-records.ts';
import { parseTableBytes } from '../../../src/util/formats/table-file.ts';
import { parseYamlSyntax } from '../../../src/util/formats/yaml-syntax.ts';
import { type Random, seededRandom } from '../../../src/util/random.ts';
import { IS_SOAK, ONE_SEED } from '../../soak.ts';
import { rowOf, workbookOf } from '../../util/formats/workbook-writer.ts';
import { mutated, withDamagedBytes } from './mutations.ts';

const SEEDS = ONE_SEED === undefined ? [...Array(IS_SOAK ? 5_000 : 100).keys()] : [Number(ONE_SEED)];
const source = { name: 'The file', code: 'HELIO-1003' } as const;

const RUN_FILES = [
  'name: a\nmodel: { base: ./m, lora: { rank: 2 } }\ndata: { paths: [a.txt, b.txt] }\nislands: 2\ninner: &i\n  learningRate: 1e-3\nstop: { epochs: 2 }\nmarket: { hours: 22:00-06:00 }\n',
  'model: { architecture: mlp, hidden: [8, 8] }\ndata: { table: a.csv, target: y, columns: { x: number } }\nouter:\n  strategy: fedavg\n  innerSteps: 5\nbatchSize: 4\nstop: { steps: 9 }\n',
  'data:\n  sources:\n    - { name: a, paths: a.txt, weight: 2 }\n    - { name: b, paths: b.txt, weight: 1 }\ntokenizer: { vocabularySize: 300 }\nevaluation: { tokens: 256 }\nseed: 3\n',
  'model: ./m\ndata: a.jsonl\nrl: { reward: { kind: regex, pattern: "a+" }, groupSize: 4 }\nislands: 2\n',
];
const SWEEP =
  'data: a.txt\nstop: { steps: 4 }\nsweep:\n  parameters:\n    seed: [1, 2]\n    inner.learningRate: [0.1]\n';
const CLASS_LIST = 'Class list\n\nFirst name;Last name;Email;Credits\nZoë;"O\'Neil";z@example.org;12,5\nLi;Na;;\n';
const TABLES = [
  'a,b,c\nkg,m,\n1,2.5,"x, y"\n3,4,2024-01-02\nTotal,4,6.5\n',
  '{"columns":["a","b"],"index":[0,1],"data":[[1,"x"],[2,null]]}',
  '[{"a":{"b":1},"c":[2]},{"A":3}]',
];
const WORKBOOK = workbookOf({
  list: rowOf(1, ['Name', 'Born', 'Credits']) + rowOf(2, ['Ann', { serial: 40_000 }, { share: 0.5 }]),
});
const RECORDS = '{"messages":[{"role":"user","content":"a"}]}\n// note\n{"prompt":"b","completion":"c"}\n';
const CHAT = JSON.stringify({
  model: 'a',
  messages: [
    { role: 'user', content: [{ type: 'text', text: 'b' }] },
    { role: 'assistant', tool_calls: [{ id: 'c', type: 'function', function: { name: 'd', arguments: '{}' } }] },
    { role: 'tool', tool_call_id: 'c', content: 'f' },
  ],
  tools: [{ type: 'function', function: { name: 'd', parameters: {} } }],
  stop: ['e'],
  n: 1,
});
const FINE_TUNING = '{"model":"a/b","training_file":"f","metadata":{"islands":"2"},"method":{"type":"dpo","dpo":{}}}';
const TEMPLATE =
  '{% for m in messages %}{% generation %}{{ m.content | string }}{% endgeneration %}{% endfor %}{{ {"a": [1]} }}';
const DESCRIPTION = JSON.stringify({
  format: 'state-dict',
  exchanged: [{ name: 'w', shape: [2] }],
  saved: [{ name: 'w', shape: [2], sha256: '0'.repeat(64), tensor: 'w', view: { offset: 0, strides: [1] } }],
  files: {},
  fingerprint: 'f',
});
const HEADER = '{"__metadata__":{"format":"pt"},"w":{"dtype":"F32","shape":[2],"data_offsets":[0,8]}}';

function openHeader(header: string): Safetensors {
  const file = Buffer.concat([Buffer.alloc(8), Buffer.from(header), Buffer.alloc(8)]);
  file.writeUInt32LE(file.length - 16);
  return openBytes({ length: file.length, read: (a, b) => Uint8Array.from(file.subarray(a, b)), close() {} }, 'file');
}

const importList = async (bytes: Uint8Array): Promise<unknown> => planImport((await readClassList(bytes)).people, []);

/** @param edit mutates a text, or returns it unchanged */
type Target = (edit: (text: string) => string, random: Random) => unknown;
const oneOf = <T>(all: readonly T[], random: Random): T => all[random.integer(all.length)]!;

const TARGETS: Readonly<Record<string, Target>> = {
  'run files': (edit, random) => {
    const text = edit(oneOf(RUN_FILES, random));
    requireTenantRunFile(text);
    resolveRunFile(text, 'run.yaml', '/nowhere', { place: (named) => named });
  },
  sweeps: (edit) => readTenantSweep(edit(SWEEP)),
  'class lists': (edit) => importList(Buffer.from(edit(CLASS_LIST))),
  tables: (edit, random) => parseTableBytes(Buffer.from(edit(oneOf(TABLES, random))), { source }),
  'tables of text': (edit) => csvRecords(edit('prompt,completion\n"a, b",c\nd,e\n'), source),
  workbooks: (edit, random) => {
    const files = unzipSync(WORKBOOK);
    const name = oneOf([...Object.keys(files), ...Array(3).fill('xl/worksheets/sheet1.xml')], random);
    return importList(zipSync({ ...files, [name]: strToU8(edit(strFromU8(files[name]!))) }));
  },
  'ZIP archives': (edit, random) => importList(edit('a') === 'a' ? WORKBOOK : withDamagedBytes(WORKBOOK, random)),
  'JSON records': (edit) =>
    [...splitJsonRecords([edit(RECORDS)], source, true)].map(({ json }) => parseJsonRecord(json, source)),
  'chat requests': (edit) => generationOf(parseJson(chatSchema, Buffer.from(edit(CHAT)))),
  'fine-tuning requests': (edit) =>
    runFileOf(settingsOf(parseJson(jobRequestSchema, Buffer.from(edit(FINE_TUNING)))), 'a'),
  'chat templates': (edit) => chatTemplate(edit(TEMPLATE), {}),
  'model descriptions': (edit) => descriptionIn({ ...openHeader(HEADER), metadata: { heliotrope: edit(DESCRIPTION) } }),
  'safetensors headers': (edit) => openHeader(edit(HEADER)),
};

it.each(Object.entries(TARGETS))(
  'reads mutated %s, or says what is wrong with them',
  async (_, read) => {
    // Mutations of an invalid input would never get past its error.
    for (let seed = 0; seed < 8; seed++) await read((text) => text, seededRandom(seed));
    const faults = new Map<string, string>();
    for (const seed of SEEDS) {
      const random = seededRandom(seed);
      try {
        await read((text) => mutated(text, random), random);
      } catch (error) {
        if (!(error instanceof HelioError)) faults.set(String((error as Error).stack).slice(0, 400), `seed ${seed}`);
      }
    }
    expect(faults).toEqual(new Map());
  },
  600_000,
);

it('finds the repeated keys that the yaml package finds', () => {
  let repeated = 0;
  for (const seed of SEEDS) {
    const text = mutated('a: 1\nb: { a: 2, c: [{ d: 3, 4: 5 }] }\nc:\n  d: 6\n  "a": 7\n', seededRandom(seed));
    const { errors } = parseDocument(text, { merge: true, prettyErrors: false });
    const [found] = parseYamlSyntax(text, new LineCounter()).errors;
    if (errors.some(({ code }) => code !== 'DUPLICATE_KEY') || found?.code === 'NON_STRING_KEY') continue;
    expect(found?.code, text).toBe(errors[0]?.code);
    repeated += errors.length;
  }
  expect(repeated > 0 || ONE_SEED !== undefined).toBe(true);
});
