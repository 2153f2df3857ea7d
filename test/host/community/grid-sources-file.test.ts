import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { secret } from '../../../src/energy/sources/services.ts';
import { readGridSources } from '../../../src/host/community/grid-sources.ts';
import { json, localService, NOW } from '../../energy/sources/local-service.ts';

const KEY = 'S3cr3tKey99';
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-grid-sources-'));
afterAll(() => rmSync(folder, { recursive: true }));
const service = localService();

function written(name: string, content: string | Uint8Array): string {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
}
const read = (lines: string, kind = 'electricity-maps') =>
  readGridSources(written('grid.yaml', `sources:\n  - kind: ${kind}\n    ${lines}\n`), [], {
    KEY,
    LABELLED: `Bearer ${KEY}`,
  });

it.each([
  ['UTF-16, as PowerShell writes it', Buffer.from(`\ufeff${KEY}\r\n`, 'utf16le')],
  ['UTF-8 with a byte order mark', `\ufeff${KEY}\r\n`],
  ['a blank first line', `\n${KEY}\nissued in March\n`],
])('reads a key file with %s', (_, content) => {
  expect(secret({ file: written('key.txt', content) }, { env: {} })).toBe(KEY);
});

it('logs in with a password that has spaces and accents', async () => {
  const token = { file: written('password.txt', 'grüne Wiese 7\n') };
  expect(read('user: coop\n    token: { file: password.txt }', 'watttime')).toHaveLength(1);
  const logins: string[] = [];
  service.reply = (request, response) => {
    if (request.url === '/login')
      logins.push(Buffer.from(request.headers.authorization!.slice(6), 'base64').toString());
    json({ token: 'session' })(request, response);
  };
  const intensity = { kind: 'watttime', baseUrl: service.baseUrl, user: 'coop', token };
  await service.open({ intensity }).intensity(NOW, NOW + 3_600_000);
  expect(logins).toEqual(['coop:grüne Wiese 7']);
});

it('ignores comments about the token', () => {
  expect(read('token: { env: KEY } # token: see the vault')).toHaveLength(1);
});

it.each([
  [`token:\n      ${KEY}`, /grid\.yaml:3:5: sources\.0\.token: expected object/],
  [`token: { env: ${KEY} }`, /takes its name without \$/],
  ['token: { env: $KEY }', /takes its name without \$/],
  ['token: { env: LABELLED }', /variable LABELLED has a space/],
  [`token: { env: KEY }\n    baseUrl: https://me:${KEY}@example.org`, /baseUrl: the URL must not contain a user/],
  [`token: { env: KEY }\n    baseUrl: https://example.org/?key=${KEY}`, /baseUrl: the URL must not contain a user/],
  ['token: { env: KEY }\n    baseUrl: example.org', /grid\.yaml:4:5: .*"example\.org": .*begins with https:/],
])('explains %j without quoting the key', (lines, message) => {
  expect(() => read(lines)).toThrow(message);
  expect(() => read(lines)).toThrow(
    expect.objectContaining({ code: 'HELIO-6203', message: expect.not.stringContaining(KEY) }),
  );
});
