import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { Ajv2020 } from 'ajv/dist/2020.js';
import { describe, expect, it } from 'vitest';
import { parse, stringify } from 'yaml';
import type { z } from 'zod';
import { parseIslands } from '../../../src/api/plan/islands-file.ts';
import { temporaryRunFile } from '../../../src/api/run-config.ts';
import { parseWorld } from '../../../src/api/simulate/world-file.ts';
import { ignoredKeyWarnings } from '../../../src/coordinator/config/ignored-keys.ts';
import { withStandardKeys } from '../../../src/coordinator/config/key-names.ts';
import {
  parseRunFile,
  readRunFile,
  resolveRunFile,
  type runFileSchema,
  writeRunFile,
} from '../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { pricesOf } from '../../../src/market/agents/provider/prices.ts';
import { aliasesOf } from '../../../src/util/aliases.ts';
import type { WithEitherName } from '../../../src/util/formats/key-names.ts';
import { scratchFolder } from '../../../src/util/scratch-folder.ts';

const ROOT = path.resolve(import.meta.dirname, '../../..');
const jobOf = (source: string) => resolveRunFile(source, 'run.yaml', ROOT);

/** Run files in which `OLD|STANDARD` stands for either name. No renamed key has its default value. */
const TEMPLATES = [
  `
data: { paths: a.txt, heldOut|validationFraction: 0.3 }
batch|batchSize: 6
context|sequenceLength: 48
model: { width|hiddenSize: 64, hiddenWidth|intermediateSize: 96, tied|tieEmbeddings: false }
inner:
  rate|learningRate: 0.011
  adamRate|adamLearningRate: 0.007
  warmUpSteps|warmupSteps: 3
  finalShare|minLrRatio: 0.4
  decayShare|decayRatio: 0.6
  recompute|gradientCheckpointing: true
  slowMomentum: { share|weight: 0.7 }
  differentialPrivacy: { epsilon: 4, noise|noiseMultiplier: 2 }
outer:
  rate|learningRate: 0.33
  secondMomentum|beta2: 0.8
  adaptivity|epsilon: 0.02
  faultyShare|byzantineFraction: 0.1
  localShare|mixingAlpha: 0.15
  sampling: { share|fraction: 0.5, spare|oversampling: 0.2, by: chance|uniform }
  differentialPrivacy: { epsilon: 5, noise|noiseMultiplier: 3 }
energy: { plan: { deadline: '2027-03-01T08:00:00Z', trust|forecastQuantile: low } }`,
  '{ data: a.csv, rl: { reward: exact, heldOut|validationFile: b.csv, heldOutPrompts|validationPrompts: 7 }, batch|batchSize: 8 }',
  '{ data: { table: a.csv, target: y, heldOut|validationFraction: 0.4 }, inner: { rate|learningRate: 0.1 } }',
  'question|analytics: { columns: { batchSize: { range: [0, 9], deviation|std: false }, std: { range: [0, 1] } } }',
];
const old = (template: string): string => template.replace(/(\w+)\|\w+/g, '$1');
const standard = (template: string): string => template.replace(/\w+\|(\w+)/g, '$1');

describe('standard key names', () => {
  it('are all covered by these tests', () => {
    const last = (key: string) => key.split(/\.|: /).at(-1);
    for (const alias of aliasesOf('run file'))
      expect(TEMPLATES.join()).toContain(`${last(alias.old)}|${last(alias.standard)}`);
  });

  it.each(TEMPLATES)('resolve to the same job and the same stored run.yaml as the old ones (%#)', (template) => {
    const [before, after] = [jobOf(old(template)), jobOf(standard(template))];
    expect(JSON.stringify(after)).toBe(JSON.stringify(before));
    expect(writeRunFile(after)).toBe(writeRunFile(before));
    expect(withStandardKeys(parse(old(template)))).toEqual(parse(standard(template)));
  });

  it('work in JSON, through YAML anchors, and with values as people type them', () => {
    expect(jobOf('{"data": "a", "inner": {"learningRate": 0.5}}').inner.rate).toBe(0.5);
    const shared = jobOf('data: a\ninner: &both { learningRate: 0.5 }\nouter: { <<: *both }');
    expect([shared.inner.rate, shared.outer.rate]).toEqual([0.5, 0.5]);
    const typed = jobOf('data: a\nsequenceLength: 1,024\ninner:\n  minLrRatio: 25%\n  gradientCheckpointing: yes');
    expect([typed.context, typed.inner.finalShare, typed.inner.recompute]).toEqual([1_024, 0.25, true]);
  });

  it('work in a submitted run file', async () => {
    const file = 'data: persuasion.txt\nbatchSize: 3';
    expect((await submittedJob({ file, name: 'a' }, [path.join(ROOT, 'data/austen')])).batch).toBe(3);
  });

  it('work in an object that is passed to the API, also beside and as paths', async () => {
    const config = {
      model: { hiddenSize: 32 },
      data: { paths: 'a.csv', validationFraction: 0.3 },
      rl: { reward: 'exact', validationFile: 'b.csv' },
    };
    expect(readRunFile(await temporaryRunFile(config, undefined)).job).toMatchObject({
      model: { width: 32 },
      data: { heldOut: 0.3 },
      rl: { heldOut: path.resolve('b.csv') },
    });
  });

  it('work in world and islands files', () => {
    const world = `
train: run.yaml
deal|partition: { shards: 2 }
islands: [{ name: a, skies|weatherPatterns: 3, isReached|reachable: false }]`;
    expect(parseWorld(standard(world), 'w')).toEqual(parseWorld(old(world), 'w'));
    expect(parseIslands('islands: [{ reachable: true }]', 'i')).toEqual([{ isReached: true }]);
  });

  it('work in a price file', () => {
    const prices = path.join(scratchFolder(tmpdir(), 'heliotrope-prices'), 'prices.yaml');
    writeFileSync(prices, 'surgeMultiplier: 2\nriskMultiplier: 3');
    expect(pricesOf({ prices })).toMatchObject({ busy: 2, doubtful: 3 });
  });

  it('are in the published schema, which accepts either name but not both', () => {
    const schema = JSON.parse(readFileSync(path.join(ROOT, 'schema/run.schema.json'), 'utf8'));
    const isValid = new Ajv2020({ strict: false, validateFormats: false }).compile(schema);
    for (const source of [...TEMPLATES.map(old), ...TEMPLATES.map(standard)])
      expect(isValid(parse(source)), source).toBe(true);
    expect(isValid({ data: 'a', inner: { rate: 1, learningRate: 1 } })).toBe(false);
    expect([schema.properties.batch.deprecated, schema.properties.batchSize.deprecated]).toEqual([true, undefined]);
  });

  it('have the types of the old ones', () => {
    type Config = WithEitherName<z.input<typeof runFileSchema>, 'run file'>;
    const valid: readonly Config[] = [
      { data: { paths: 'a', validationFraction: 0.2 }, batch: 4, model: { hiddenSize: 8 }, inner: { betas: [0, 0] } },
      { data: 'a', outer: { learningRate: 1, sampling: { by: 'uniform', fraction: 0.5 } } },
      { analytics: { columns: { age: { range: [0, 9], std: true } } } },
    ];
    const invalid: readonly Config[] = [
      // @ts-expect-error a learning rate is a number
      { data: 'a', inner: { learningRate: 'high' } },
      // @ts-expect-error the key belongs to `model`
      { data: 'a', hiddenSize: 8 },
    ];
    for (const config of valid) jobOf(stringify(config));
    for (const config of invalid) expect(() => jobOf(stringify(config))).toThrow('run.yaml:');
  });

  it('are the only ones in the example run files', () => {
    const files = globSync('examples/*.yaml', { cwd: ROOT }).filter((file) => !/homes|islands/.test(file));
    expect(files.length).toBeGreaterThan(5);
    for (const file of files) {
      const example = parse(readFileSync(path.join(ROOT, file), 'utf8'));
      expect(stringify(withStandardKeys(example)), file).toBe(stringify(example));
    }
  });
});

describe('messages', () => {
  it.each([
    ['inner:\n  learningRate: -1', 'run.yaml:3:3: inner.learningRate is -1'],
    ['inner:\n  rate: -1', 'run.yaml:3:3: inner.rate is -1'],
    ['batchSize: 2.000', 'run.yaml:2:12: batchSize is 2.000: in YAML the point'],
    [
      'batch: 4\nseed: 1\nbatchSize: 4',
      'run.yaml:4:1: batchSize and batch are two names of one key, and both are set.',
    ],
    ['outer: { learningRate: 1, rate: 1 }', /^run.yaml:2:27: outer.learningRate and outer.rate .* Remove outer.rate,/],
    ['outer: { sampling: { sites: 2, by: luck } }', 'expected one of "uniform"|"weight"'],
    ['model: { architecture: gpt2, tieEmbeddings: true }', /model.tieEmbeddings is true: .* layers, hiddenSize, heads/],
    ['inner: { lerningRate: 1 }', 'Did you mean learningRate?'],
    ['inner: { adamRat: 1 }', 'Did you mean adamLearningRate?'],
    ['inner: { batchSize: 1 }', /at the top of the file|use batchSize/],
    ['hiddenSize: 64', 'There is a key hiddenSize under model.'],
    ['model: { zzzzzzzz: 1 }', 'Known here: architecture, layers, hiddenSize, heads'],
  ])('name the key as it was written, or else by its standard name: %s', (lines, message) => {
    expect(() => parseRunFile(`data: a\n${lines}`, 'run.yaml')).toThrow(message);
  });

  it('mix both names in one path', () => {
    const column = '{ columns: { age: { range: [0, 9], mean: false, std: true } } }';
    expect(() => jobOf(`question: ${column}`)).toThrow('run.yaml:1:59: question.columns.age.std is true');
    expect(() => jobOf(`analytics: ${column}`)).toThrow('run.yaml:1:60: analytics.columns.age.std is true');
  });

  it.each(['adamRate', 'adamLearningRate'])('warn that inner.%s has no effect', (key) => {
    const source = `data: a\ninner: { optimizer: sgd, ${key}: 0.1 }`;
    expect(ignoredKeyWarnings(source, jobOf(source))).toEqual([expect.stringMatching(`^inner.${key} has no effect`)]);
  });
});
