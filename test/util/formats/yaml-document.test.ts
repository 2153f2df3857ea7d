import { describe, expect, it } from 'vitest';
import { z } from 'zod';
import { HelioError } from '../../../src/util/errors.ts';
import { describeFault, firstFault, parseYaml } from '../../../src/util/formats/yaml-document.ts';

const errorOf = (schema: z.ZodType, source: string): HelioError => {
  try {
    parseYaml(source, { file: 'a.yaml', schema, code: 'HELIO-1011', published: 'a.schema.json' });
  } catch (error) {
    if (error instanceof HelioError) return error;
    throw error;
  }
  throw new Error('There is no error.');
};

const device = z.strictObject({ address: z.string().min(3), port: z.int().max(65_535).optional() });
const file = z.strictObject({ path: z.string(), column: z.string() });
/** A nested union, like a term of a meter template or the `data` key of a run file. */
const source = z.union([z.string(), z.union([device, file]), z.strictObject({ first: z.array(device) })]);

describe('an error in a nested union is reported for the intended alternative, with line and column', () => {
  it.each([
    ['a wrong value', 'from: { address: x }', 'a.yaml:1:9: from.address is "x": too small: expected string to have'],
    ['a key that is missing', 'from: { path: x }', 'a.yaml:1:1: from.column is missing.'],
    ['a dotted key', 'from.address: abc', 'Write it as nested keys: from: { address: VALUE }.'],
    ['a key that is misspelt', 'from: { adress: abc }', 'a.yaml:1:9: unknown key from.adress. Did you mean address?'],
    [
      'a key that no alternative has',
      'from: { path: x, column: y, z: 1 }',
      'a.yaml:1:29: unknown key from.z. Known here:',
    ],
    [
      'a deeply nested wrong value',
      'from:\n  first:\n    - { address: abc }\n    - { address: abc, port: 70000 }',
      'a.yaml:4:23: from.first.1.port is 70000: too big',
    ],
    ['a value that matches no alternative', 'from: 5', 'a.yaml:1:1: from is 5: expected string, received number.'],
  ])('%s', (_, text, message) => {
    expect(errorOf(z.strictObject({ from: source }), text).message).toContain(message);
  });

  it('selects the alternative by its discriminator', () => {
    const weather = z.discriminatedUnion('kind', [
      z.strictObject({ kind: z.literal('sky'), clouds: z.number() }),
      z.strictObject({ kind: z.literal('file'), path: z.string() }),
    ]);
    const listed = z.strictObject({ fallback: z.array(weather) });
    expect(errorOf(listed, 'fallback:\n  - kind: fog').message).toContain(
      `a.yaml:2:5: fallback.0.kind is "fog": expected 'sky' | 'file'.`,
    );
    expect(errorOf(listed, 'fallback:\n  - kind: file\n    zzzzz: 1').message).toBe(
      'a.yaml:3:5: unknown key fallback.0.zzzzz. Known here: kind, path.',
    );
  });
});

describe('in a list', () => {
  const panels = z.strictObject({ arrays: z.array(z.strictObject({ peakW: z.number(), tiltDeg: z.number() })) });

  it.each([
    [
      'a wrong value',
      '    tiltDeg: steep',
      'a.yaml:5:5: arrays.1.tiltDeg is "steep": expected number, received string.',
    ],
    [
      'a number with a unit',
      '    tiltDeg: 30deg',
      'a.yaml:5:5: arrays.1.tiltDeg is "30deg": it must be a plain number',
    ],
    ['a list for a number', '    tiltDeg: [30]', 'a.yaml:5:5: arrays.1.tiltDeg: expected number, received array.'],
    ['a key that is missing', '    # none', 'a.yaml:4:5: arrays.1.tiltDeg is missing.'],
    ['a key that is misspelt', '    titlDeg: 3', 'a.yaml:5:5: unknown key arrays.1.titlDeg. Did you mean tiltDeg?'],
  ])('%s is reported with line and column', (_, line, message) => {
    const text = `arrays:\n  - peakW: 1\n    tiltDeg: 30\n  - peakW: 2\n${line}\n`;
    expect(errorOf(panels, text).message).toContain(message);
  });

  it('an invalid element is reported with its index', () => {
    const { message } = errorOf(z.strictObject({ paths: z.array(z.string()) }), 'paths:\n  - a\n  - 7\n');
    expect(message).toContain('a.yaml:3:5: paths.1 is 7: expected string, received number.');
  });
});

it('a value is shown only for its own key, not for a key nested in it', () => {
  const name = z.string().superRefine((_, { addIssue }) => addIssue({ code: 'custom', path: ['city'], message: 'no' }));
  expect(errorOf(z.strictObject({ name }), 'name: Freiburg').what).toBe('a.yaml:1:1: name.city: no.');
});

it('an invalid keyword is reported with all allowed values', () => {
  const schema = z.strictObject({ steps: z.union([z.int().min(1), z.literal('endless')]) });
  const said = ['forever', '0'].map((steps) => errorOf(schema, `steps: ${steps}`).what);
  expect(said).toEqual([
    'a.yaml:1:1: steps is "forever": expected number, or "endless".',
    'a.yaml:1:1: steps is 0: too small: it must be at least 1.',
  ]);
});

it.each([
  ['model: { context: 8 }', 'There is a key context at the top of the file. Known here: width, lora.'],
  ['rate: 1', 'There is a key rate under inner and under outer. Known here: context, model, inner, outer.'],
  ['inner: { width: 8 }', 'There is a key width under model. Known here: rate.'],
  ['model: { rank: 8 }', 'There is a key rank under model.lora. Known here: width, lora.'],
  ['model: { colour: 8 }', 'Known here: width, lora.'],
])('a misplaced key is reported with its correct location: %s', (source, remedy) => {
  const rates = z.strictObject({ rate: z.number() }).optional();
  const model = z.strictObject({ width: z.int(), lora: z.strictObject({ rank: z.int() }) }).partial();
  const schema = z.strictObject({ context: z.int(), model, inner: rates, outer: rates }).partial();
  expect(errorOf(schema, source).remedy).toBe(remedy);
});

it('suggestions also cover keys behind a transform', () => {
  const schema = z.strictObject({ stop: z.strictObject({ steps: z.int() }).transform(Object.freeze) });
  expect(errorOf(schema, 'steps: 5').remedy).toMatch(/^There is a key steps under stop\./);
  expect(errorOf(schema, 'stop: { step: 5 }').remedy).toBe('Did you mean steps?');
});

it.each(['data: *.txt', 'a: { <<: 3 }'])(
  'an unresolved YAML reference is reported as an error in the file: %s',
  (source) => {
    expect(errorOf(z.unknown(), source).message).toMatch(/^a\.yaml.*in quotes/);
  },
);

it('a YAML syntax error is reported with its position', () => {
  expect(errorOf(z.unknown(), 'a: [1,\nb: 2').what).toMatch(/^a\.yaml:2:\d+: /);
});

it('an error can be described without a source document', () => {
  const { error } = z.strictObject({ from: source }).safeParse({ from: { path: 1, column: 'y' } });
  const fault = firstFault(error!);
  expect([fault.key, describeFault(fault)]).toEqual([['from', 'path'], 'from.path: expected string, received number']);
});

it.each([
  ['Müller', 'Write name: muller instead.'],
  ["Ann's Tiny House", 'Write name: anns-tiny-house instead.'],
  ['Große Straße 5', 'Write name: grosse-strasse-5 instead.'],
  ['Дом 5', 'See "name" in a.schema.json.'],
])('suggests a valid spelling of the name %s if there is one', (name, remedy) => {
  const schema = z.strictObject({ name: z.string().regex(/^[a-z0-9-]+$/) });
  expect(errorOf(schema, `name: ${name}`).remedy).toBe(remedy);
});

it('reports the first unknown key of a file, and lists the others', () => {
  const { what, remedy } = errorOf(z.strictObject({ to: device }), 'form: 1\nto: { address: abc, prot: 1 }\nvia: 2');
  expect(what).toBe('a.yaml:1:1: unknown key form.');
  expect(remedy).toMatch(/ Other unknown keys include to\.prot, via\.$/);
});

it.each([
  ['inner: {}\n---\ninner: {}', 'a.yaml:2:1: a second YAML document begins here'],
  ['inner: true', 'write inner: {} instead'],
  ['inner:\n  rate:0.1', 'Put a space after each colon'],
])('explains the mistake in %j', (text, message) => {
  const schema = z.strictObject({ inner: z.strictObject({ rate: z.number().optional() }) });
  expect(errorOf(schema, text).message).toContain(message);
});

it('refers a list of files to the key that takes one', () => {
  const data = z.union([z.string(), z.strictObject({ paths: z.array(z.string()) })]);
  expect(errorOf(z.strictObject({ data }), 'data: [a.txt, b.txt]').remedy).toBe('List several files under data.paths.');
});
