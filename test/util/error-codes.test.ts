import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { afterAll, describe, expect, it } from 'vitest';
import { WebSocket } from 'ws';
import { loadOrCreateIdentity } from '../../src/coordinator/config/identity-file.ts';
import { DataError, dataKeysAt } from '../../src/data/data-keys.ts';
import { openWhole } from '../../src/data/text/corpus.ts';
import { modeObstacles } from '../../src/energy/provider/site-file.ts';
import { parseSite } from '../../src/energy/site/site-file.ts';
import { departureCode, refusalSubcode, runEndedSentence } from '../../src/exchange/protocol/released-sentences.ts';
import { routeErrorOf } from '../../src/island/node/transport/route-errors.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { forInference } from '../../src/ml/pytorch/pytorch-inference.ts';
import { errorFromJson, HelioError } from '../../src/util/errors.ts';
import { sqliteCode } from '../../src/util/sqlite-errors.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-codes-'));
afterAll(() => rmSync(folder, { recursive: true }));

function thrownBy(action: () => unknown): unknown {
  try {
    action();
  } catch (error) {
    return error;
  }
  throw new Error('nothing was thrown');
}

it('reads the result codes of real SQLite failures, and not their text', () => {
  const [file, other] = [path.join(folder, 'a.sqlite'), path.join(folder, 'b.sqlite')];
  const codeOf = (place: string, sql: string, readOnly = false) => {
    using database = new DatabaseSync(place, { readOnly });
    return sqliteCode(new Error('wrapped', { cause: thrownBy(() => database.exec(sql)) }));
  };
  {
    using owner = new DatabaseSync(file);
    owner.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1); BEGIN EXCLUSIVE');
    expect(codeOf(file, 'SELECT * FROM t')).toBe('busy');
  }
  expect(codeOf(file, 'INSERT INTO t VALUES (2)', true)).toBe('read-only');
  expect(codeOf(file, "SELECT json('malformed')")).toBeUndefined();
  writeFileSync(other, readFileSync(file).fill(255, 100));
  expect(codeOf(other, 'SELECT * FROM t')).toBe('corrupt');
  writeFileSync(other, 'text '.repeat(200));
  expect(codeOf(other, 'SELECT * FROM t')).toBe('not-a-database');
  expect(sqliteCode(new Error('database is locked'))).toBeUndefined();
});

it.each([
  ['ws', 'the connection was closed without a response'],
  ['wss', 'the server does not use TLS'],
])('explains the real error of a %s connection to a server that does not speak it', async (scheme, why) => {
  const server = createServer().on('upgrade', (_, socket) => socket.end());
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const url = `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const error = await new Promise<Error>((resolve) => new WebSocket(url).on('error', resolve));
  server.close();
  expect(routeErrorOf(error, { url }).why).toBe(why);
});

it("names a source's own keys in a reader's error, and leaves a file name that resembles a key", () => {
  const file = path.join(folder, 'data.paths.txt');
  writeFileSync(file, '');
  const error = thrownBy(() => openWhole([file])) as DataError;
  expect(error).toBeInstanceOf(DataError);
  const renamed = error
    .withKeys((keys) => ({ ...keys, paths: keys.validation }))
    .withKeys(() => dataKeysAt('data.sources.1'));
  expect([renamed.what, renamed.remedy]).toEqual([
    `The corpus file ${file} is empty.`,
    'Add text to it, or remove it from data.sources.1.validation.',
  ]);
});

it('gives the reason against a mode without the place in the site file', () => {
  const site = parseSite(
    'location: { latitudeDeg: 48, longitudeDeg: 8, timeZone: Europe/Berlin }\npolicy: { mode: always }',
    'site.yaml',
  );
  expect(modeObstacles(site)).toMatchObject({ always: null, sun: 'the site has no solar panels and no meter.' });
});

it('names the market when nothing answers at its address', async () => {
  const server = createServer((request) => request.socket.destroy());
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const identity = await loadOrCreateIdentity(path.join(folder, 'key'));
  const error = await MarketClient.open(`http://${address}`, identity).catch((thrown: HelioError) => thrown);
  server.close();
  expect(error).toMatchObject({
    code: 'HELIO-4002',
    what: expect.stringContaining(`No market answers at ${address} (`),
  });
});

it.each([
  ['HELIO-2003', 'out-of-memory', /shorten the input/],
  ['HELIO-2003', 'engine-unavailable', /heliotrope doctor/],
  ['HELIO-2005', undefined, /heliotrope doctor/],
  ['HELIO-2003', undefined, /^Own remedy\.$/],
] as const)('gives inference the remedy for %s %s, also from another thread', (code, subcode, remedy) => {
  const sent = structuredClone(new HelioError(code, 'It failed.', 'Own remedy.', { subcode }).toJSON());
  expect((forInference(errorFromJson(sent)) as HelioError).remedy).toMatch(remedy);
});

describe('the sentences of version 0.4.0 (commit 85a741d3)', () => {
  it('are still sent and understood for a run that has ended', () => {
    expect(runEndedSentence('sun')).toBe('The run sun has ended.');
    expect(refusalSubcode({ code: 'HELIO-4003', what: 'The run sun has ended.' })).toBe('run-ended');
    expect(refusalSubcode({ code: 'HELIO-4003', what: 'The invitation was revoked.' })).toBeUndefined();
  });

  it.each([
    ['it has read what the run wants', 'reviewed'],
    ['its training diverged (HELIO-2002); its log has the details', 'diverged'],
    ['its training engine failed (HELIO-2001); its log has the details', undefined],
  ])('are understood when an island leaves: %s', (reason, code) => expect(departureCode(reason)).toBe(code));
});
