import { readFileSync } from 'node:fs';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { at, parsePath } from '../../../src/energy/meters/template/json-path.ts';
import { parseTemplate } from '../../../src/energy/meters/template/load.ts';
import { decodeRegisters, REGISTER_TYPE_NAMES, REGISTER_TYPES } from '../../../src/energy/meters/template/registers.ts';
import { fillTemplate, type Settings } from '../../../src/energy/meters/template/settings.ts';

const HTTP = `name: box
about: a box
source: http
settings:
  host: { about: address }
  password: { about: password, optional: true }
  quantity: { about: what, default: pv-power }
url: "http://{host}"
authorization: { kind: basic, user: admin, password: "{password}" }
values:
  - { quantity: "{quantity}", unit: W, from: { get: "/v?p={password}", path: a } }
  - { quantity: grid-power, unit: kW, sign: -1, from: { first: [{ get: /v, path: b }, { get: /v, path: c }] } }
`;
const changed = (from: string, to: string): string => {
  expect(HTTP).toContain(from);
  return HTTP.replace(from, to);
};

describe('errors in a template file have a line and column', () => {
  it.each([
    ['YAML', changed('values:', 'values: ['), /^box\.yaml:\d+:\d+: /],
    ['an unknown key', changed('about: a box', 'abot: a box'), /^box\.yaml:.*(unknown key abot|about)/],
    [
      'an unknown nested key',
      changed('unit: kW, sign', 'unit: kW, sgin'),
      /^box\.yaml:12:39: unknown key values\.1\.sgin/,
    ],
    [
      'an unknown key in a union within a union',
      changed('{ get: /v, path: c }', '{ get: /v, pth: c }'),
      /^box\.yaml:12:98: unknown key values\.1\.from\.first\.1\.pth/,
    ],
    ['an unknown source', changed('source: http', 'source: zigbee'), /^box\.yaml:3:1: source is "zigbee"/],
    [
      'an unknown quantity',
      changed('quantity: grid-power', 'quantity: grid'),
      /^box\.yaml:12:\d+: values\.1\.quantity is "grid"/,
    ],
    [
      'a unit of another quantity',
      changed('unit: kW', 'unit: "%"'),
      /values\.1\.unit is "%": % is not a unit of grid-power/,
    ],
    ['no unit', changed('unit: kW, ', ''), /values\.1\.unit.*is missing: give the unit/],
    [
      'a sign for a quantity without direction',
      changed('quantity: grid-power, unit: kW', 'quantity: load-power, unit: kW'),
      /load-power has no direction/,
    ],
    ['no path', changed('path: b', 'path: "b..c"'), /path is "b\.\.c": invalid JSON path; use a form such as/],
    ['a request to another host', changed('get: /v,', 'get: //evil.example/v,'), /must begin with one slash/],
    [
      'a sum with too many terms',
      changed(
        'from: { first: [{ get: /v, path: b }, { get: /v, path: c }] }',
        `from: { sum: [${'{ get: /v, path: x }, '.repeat(21)}] }`,
      ),
      /too/i,
    ],
    ['an oversized file', HTTP + '#'.repeat(200_001), /200000 at most/],
  ])('%s', (_, text, message) => {
    expect(() => parseTemplate(text, 'box.yaml')).toThrow(
      expect.objectContaining({ code: 'HELIO-6103', what: expect.stringMatching(message) }),
    );
  });
});

describe('settings', () => {
  const fill = (settings: Settings) => fillTemplate(parseTemplate(HTTP, 'box.yaml'), settings);

  it('removes the parts that use an omitted setting, and keeps the rest', () => {
    const { template } = fill({ host: '10.0.0.7' });
    expect(template).toMatchObject({ url: 'http://10.0.0.7', values: [{ quantity: 'grid-power' }] });
    expect(Object.hasOwn(template, 'authorization')).toBe(false);
  });

  it('are URL-encoded only in paths, and numbers become strings', () => {
    const { template } = fill({ host: '10.0.0.7', password: 'a&b=c/d' });
    expect(template).toMatchObject({
      authorization: { password: 'a&b=c/d' },
      values: [{ quantity: 'pv-power', from: { get: '/v?p=a%26b%3Dc%2Fd' } }, {}],
    });
    expect(fill({ host: 'h', password: 12345 }).template).toMatchObject({ authorization: { password: '12345' } });
  });

  it.each<[string, Settings, RegExp]>([
    ['none', {}, /box needs host \(address\), and it is not given/],
    ['an unknown setting', { host: 'h', prot: 1 }, /box has no setting prot/],
    ['an unknown quantity', { host: 'h', password: 'p', quantity: 'sun' }, /quantity is sun, which is not a quantity/],
    [
      'a sign for a quantity that is not a power',
      { host: 'h', 'sign.battery-charge': -1 },
      /only a power can be inverted/,
    ],
    ['a sign of 0.5', { host: 'h', sign: 0.5 }, /sign is 0.5/],
  ])('%s', (_, settings, message) => {
    expect(() => fill(settings)).toThrow(
      expect.objectContaining({ code: 'HELIO-6103', what: expect.stringMatching(message) }),
    );
  });

  it('invert the sign of one or all powers', () => {
    expect(fill({ host: 'h', sign: -1 }).signOf('grid-power')).toBe(-1);
    expect(fill({ host: 'h', sign: -1 }).signOf('pv-power')).toBe(1);
    expect(fill({ host: 'h', 'sign.battery-power': '-1' }).signOf('grid-power')).toBe(1);
  });

  it('an undeclared setting name is a template error', () => {
    expect(() =>
      fillTemplate(parseTemplate(changed('"http://{host}"', '"http://{hots}"'), 'box.yaml'), { host: 'h' }),
    ).toThrow(/box refers to \{hots\}, which is not one of its settings/);
  });
});

describe('a path in JSON', () => {
  const document = {
    a: { b: [{ c: 1 }, { c: 2, kind: 'net-consumption' }], 1: 'one' },
    'em:0': { p: 5 },
    list: [null, 7],
  };
  it.each([
    ['a.b[1].c', 2],
    ['a.b[kind=net-consumption].c', 2],
    ['a.1', 'one'],
    ['["em:0"].p', 5],
    ['list[1]', 7],
    ['a.b.0.c', 1],
    ['a.b[kind=none].c', undefined],
    ['a.x.y', undefined],
    ['list[0].x', undefined],
    ['constructor', undefined],
    ['a.__proto__', undefined],
    ['list.length', 2],
  ])('%s', (text, value) => {
    expect(at(document, parsePath(text)!)).toEqual(value);
  });
  it.each(['', '.', 'a.', '.a', 'a..b', 'a[', 'a[]', 'a[-1]', 'a[b=]', 'a b', 'a[0]b', Array(21).fill('a').join('.')])(
    '%j is invalid',
    (text) => {
      expect(parsePath(text)).toBeUndefined();
    },
  );
  it('parsing any string terminates without throwing', async () => {
    await fc.assert(
      fc.property(fc.string({ maxLength: 300 }), fc.jsonValue(), (text, json) => {
        const steps = parsePath(text);
        if (steps !== undefined) at(json, steps);
      }),
    );
  });
});

describe('numbers in registers', () => {
  it('round-trip in either word order', async () => {
    await fc.assert(
      fc.property(
        fc.constantFrom(...REGISTER_TYPE_NAMES),
        fc.bigInt(-(2n ** 63n), 2n ** 64n - 1n),
        fc.boolean(),
        (type, any, lowWordFirst) => {
          if (type === 'float32') return;
          const { words, none } = REGISTER_TYPES[type];
          const bits = BigInt.asUintN(16 * words, any);
          const big = Array.from({ length: words }, (_, i) => Number((bits >> BigInt(16 * (words - 1 - i))) & 0xffffn));
          const read = decodeRegisters(lowWordFirst ? big.toReversed() : big, type, { noneBits: true, lowWordFirst });
          const value = Number(type.startsWith('int') ? BigInt.asIntN(16 * words, any) : bits);
          expect(read).toBe(bits === none ? null : value);
        },
      ),
    );
  });
  it('floats, including NaN', () => {
    // IEEE 754: 0x42f6e979 is 123.456001…
    expect(decodeRegisters([0x42f6, 0xe979], 'float32')).toBeCloseTo(123.456, 5);
    expect(decodeRegisters([0xe979, 0x42f6], 'float32', { lowWordFirst: true })).toBeCloseTo(123.456, 5);
    expect(decodeRegisters([0x7fc0, 0], 'float32')).toBeNull();
    expect(decodeRegisters([0x7f80, 0], 'float32')).toBeNull();
  });
});

it('the published schema has every source', () => {
  const schema = readFileSync(path.resolve(import.meta.dirname, '../../../schema/meter-template.schema.json'), 'utf8');
  for (const source of ['http', 'modbus', 'mqtt', 'home-assistant', 'nut'])
    expect(schema).toContain(`"const": "${source}"`);
});
