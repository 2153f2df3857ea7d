import { expect, it } from 'vitest';
import { commandSchema } from '../../../src/api/schemas/commands.ts';
import { parseMode } from '../../../src/cli/provide/quantities.ts';
import { policySchema } from '../../../src/energy/policy/policy-schema.ts';

it.each([
  ['off', 'off'],
  ['sun-only', 'sun'],
  ['sun-battery', 'sun-and-battery'],
  ['Always', 'always'],
  // The spellings used in site.yaml.
  ['sun', 'sun'],
  ['waste', 'waste'],
  ['sun-and-battery', 'sun-and-battery'],
])('parses the mode %s', (text, mode) => expect(parseMode('--mode', text)).toBe(mode));

it.each(['green', '', 'toString', 'sun only'])('rejects %j and lists the modes', (text) =>
  expect(() => parseMode('--mode', text)).toThrow(
    /is not a valid mode\. Use one of: off, sun, sun-and-battery, always, waste\./,
  ),
);

it.each(['sun', 'sun-only', 'sun-and-battery', 'sun-battery', 'waste'])(
  'the site file and the API accept %s too',
  (mode) => {
    expect(policySchema.parse({ mode }).mode).toBe(parseMode('--mode', mode));
    expect(commandSchema.safeParse({ kind: 'mode', island: 'attic', mode }).success).toBe(true);
  },
);
