import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { parseSite } from '../../src/energy/site/site-file.ts';
import { secret } from '../../src/energy/sources/services.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { withoutSecrets } from '../../src/util/secret-text.ts';

const SITE = 'location: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }\n';
/** Made-up keys in common forms. */
const KEYS = [
  'q7Rk2ZpLw9XbT4mNc8Vd',
  'e3b0c44298fc1c149afbf4c8996fb924',
  'E3B0C44298FC1C149AFBF4C8996FB924',
  `hf_${'abcdefghijklmnopq'.repeat(2)}`,
  'deadbeef-aaaa-4bbb-8ccc-123456789012',
];

function messageOf(call: () => unknown): string {
  try {
    call();
  } catch (error) {
    return (error as Error).message.toLowerCase();
  }
  return expect.unreachable();
}

it.each([
  'grid: { intensity: { kind: KEY } }',
  'grid: { intensity: { kind: midas, region: KEY } }',
  'grid: { intensity: { kind: electricity-maps, baseUrl: KEY, token: { env: A } } }',
  'grid: { intensity: { kind: electricity-maps, token: { KEY } } }',
  'grid: { intensity: { kind: electricity-maps, token: *KEY } }',
  'machine: { trainW: KEY }',
  'name: Bearer KEY',
  'other: 1\nKEY: 1',
])('does not quote a key in %s', (line) => {
  for (const key of KEYS) {
    const message = messageOf(() => parseSite(SITE + line.replace('KEY', key), 'site.yaml'));
    expect(message).toMatch(/^site\.yaml:/);
    expect(message).not.toContain(key.toLowerCase());
  }
});

it.each(['env', 'file'])('does not quote a key that was typed as token.%s', (field) => {
  for (const key of KEYS)
    expect(messageOf(() => secret({ [field]: key }, { env: {} }))).not.toContain(key.toLowerCase());
});

it('keeps the names of keys, values and models', () => {
  const folder = path.join(PACKAGE_FOLDER, 'schema');
  const schemas = readdirSync(folder).filter((name) => name.endsWith('.schema.json'));
  const words = schemas.flatMap((name) => readFileSync(path.join(folder, name), 'utf8').match(/(?<=")[\w-]+(?=")/g)!);
  const models = ['SmolLM2-135M-Instruct', 'Qwen3-30B-A3B-Instruct-2507', 'Qwen2ForCausalLM', 'sk-learn'];
  expect(words).toContain('learningRate');
  expect([...new Set([...words, ...models])].filter((word) => withoutSecrets(word) !== word)).toEqual([]);
});
