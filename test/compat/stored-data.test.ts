import { existsSync, globSync } from 'node:fs';
import { DatabaseSync } from 'node:sqlite';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { readInterval } from '../../src/energy/accounting/index.ts';
import { readSiteFile } from '../../src/energy/provider/site-file.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { RunHost } from '../../src/host/host.ts';
import { writeHostAddress } from '../../src/host/listener/host-address.ts';
import { marketFolder } from '../../src/market/server/market-host.ts';
import { hostOptions } from '../host/host-options.ts';
import { expectFinished, join, serve } from './in-process.ts';
import { itTrains, returningLink, unpack } from './release-data.ts';
import { RELEASES } from './releases.ts';

/**
 * The current code opens data written by released commits (scripts/generate/write-release-data.ts). Expected values are those
 * that the released commits reported. The keys in the fixtures are throwaway.
 */

function query(file: string, sql: string): unknown {
  using database = new DatabaseSync(file, { readOnly: true });
  return database.prepare(sql).all();
}

describe.each(RELEASES)('data written by $version', (release) => {
  const { commit, hasServices } = release;

  it('has its runs listed, evaluated and shown, with the figures that they had', async () => {
    const { at, json, expected } = unpack(commit);
    const schema = query(at('runs/finished/run.sqlite'), "SELECT value FROM helio_meta WHERE name = 'schema'");
    expect(schema).toEqual([{ value: hasServices ? '4' : '3' }]);
    const { folder: _, ...finished } = expected.finished;
    expect(await json(['runs'])).toEqual(
      expect.arrayContaining([
        expect.objectContaining({ name: 'finished', status: 'finished', summary: finished }),
        expect.objectContaining({ name: 'interrupted', status: 'interrupted', summary: expected.interrupted }),
      ]),
    );
    expect((await json(['eval', 'finished'])).loss).toBeCloseTo(expected.evaluation.loss, 4);
    expect(await json(['receipts', 'interrupted'])).toMatchObject(expected.receipts);

    const host = await RunHost.open(hostOptions(at('runs')));
    onTestFinished(() => host.close());
    const terms = { kind: 'token', name: 'test', role: 'operator', run: null, island: null, forS: 600 } as const;
    const headers = { authorization: `Bearer ${new Grants(at('runs')).make(terms).secret}` };
    const get = async (route: string): Promise<Response> => {
      const response = await fetch(`http://127.0.0.1:${host.address.listens.port}/v1/runs/${route}`, { headers });
      expect(response.status, route).toBe(200);
      return response;
    };
    for (const { name, status, steps, merges, islandDetails } of [expected.finished, expected.interrupted]) {
      expect(await (await get(name)).json()).toMatchObject({ state: status, runStep: steps, merges });
      const islands = islandDetails.map(({ island, tokens }) => ({ island, tokens }));
      expect(await (await get(`${name}/islands`)).json()).toMatchObject({ islands });
      for (const page of ['curve', 'energy', 'timeline', 'events', 'checkpoints', 'file'])
        await (await get(`${name}/${page}`)).text();
    }
  });

  it('has its archive imported with its newest checkpoint, its receipts and its key', async () => {
    const { at, text, json, expected } = unpack(commit);
    await json(['runs', 'import', at('archive.tar.gz'), '--with-keys'], { runs: 'imported' });
    expect(await json(['runs'], { runs: 'imported' })).toMatchObject([{ summary: expected.interrupted }]);
    const checkpoints = 'SELECT id, blobs FROM helio_checkpoints WHERE committed = 1 ORDER BY seq DESC LIMIT 1';
    const original = query(at('runs/interrupted/run.sqlite'), checkpoints) as { blobs: string }[];
    expect(original).toHaveLength(1);
    expect(query(at('imported/interrupted/run.sqlite'), checkpoints)).toEqual(original);
    const blobs = original.flatMap((row) => Object.values(JSON.parse(row.blobs)).map((hash) => `blobs/${hash}`));
    for (const file of ['model.safetensors', 'tokenizer.json', ...blobs])
      expect(text(`imported/interrupted/${file}`) === text(`runs/interrupted/${file}`), file).toBe(true);
    const keysIn = (runs: string) =>
      globSync([`${runs}/interrupted/run.key`, `${runs}/.secrets/*/run.key`], { cwd: at('.') }).map(text);
    expect(keysIn('imported')).toHaveLength(1);
    expect(keysIn('runs')).toContain(keysIn('imported')[0]);
    expect(await json(['receipts', 'interrupted'], { runs: 'imported' })).toMatchObject(expected.receipts);
  });

  itTrains(release, 'has its interrupted run resumed to the end by the same island, and keeps its totals', async () => {
    const { folder, at, text, expected } = unpack(commit);
    const before = expected.interrupted;
    const [energyAccount] = globSync('home/site/energy/runs/*.json', { cwd: at('.') });
    const energyBefore = hasServices ? JSON.parse(text(energyAccount!)) : undefined;
    const { host, invitation, fromStep } = await serve(folder, { resume: 'interrupted', tls: 'self-signed' });
    const link = returningLink(expected.link, readLink(invitation).addresses[0]!);
    expect(fromStep).toBe(before.steps);
    await expectFinished(host, join(folder, link, 'attic', hasServices ? { site: at('home/site/site.yaml') } : {}));

    const after = JSON.parse(text('runs/interrupted/summary.json')) as Summary;
    expect(after).toMatchObject({ status: 'finished', steps: 300, merges: 30, startedAt: before.startedAt });
    expect(after.validationLoss.before).toBe(before.validationLoss.before);
    expect(after.validationLoss.after).toBeLessThan(before.validationLoss.after!);
    expect(after.wallS).toBeGreaterThan(before.wallS);
    expect(after.islandDetails).toMatchObject([{ island: 'attic', joins: 2 }]);
    // The first record after the resume already counts the bytes from before it.
    const [, sentBytes, receivedBytes] = /"sentBytes":(\d+),"receivedBytes":(\d+)/.exec(host.output())!.map(Number);
    expect(sentBytes).toBeGreaterThanOrEqual(before.islandDetails[0]!.sentBytes);
    expect(receivedBytes).toBeGreaterThanOrEqual(before.islandDetails[0]!.receivedBytes);
    expect(after.islandDetails[0]!.sentBytes).toBeGreaterThan(sentBytes!);
    expect(existsSync(at('runs/interrupted/report.html'))).toBe(true);
    if (energyBefore === undefined) return;
    const energyAfter = JSON.parse(text(energyAccount!));
    expect(energyAfter.account).toBe(energyBefore.account);
    expect(energyAfter.totals.tokens).toBeGreaterThan(energyBefore.totals.tokens);
  });
});

describe.each(RELEASES.filter(({ hasServices }) => hasServices))('service data written by $version', ({ commit }) => {
  it('has its site file and its energy log read', () => {
    const { at, text } = unpack(commit);
    expect(readSiteFile(at('home/site/site.yaml'))).toMatchObject({
      location: { latitudeDeg: 48, longitudeDeg: 8, timeZone: 'Europe/Berlin' },
      solar: { arrays: [{ peakW: 8_000 }] },
      battery: { capacityWh: 10_000, reservePercent: 20 },
      policy: { mode: 'always' },
    });
    const lines = globSync('*/site/energy/*.jsonl', { cwd: at('.') }).flatMap((file) => text(file).trim().split('\n'));
    expect(lines.length).toBeGreaterThan(1);
    for (const line of lines) expect(readInterval(line, 'the log')).toMatchObject(JSON.parse(line));
  });

  it('has its ledger verified, with the same statements, and takes new payments', async () => {
    const { at, json, expected } = unpack(commit);
    const market = await RunHost.open(hostOptions(at('market'), { hasMarket: true }));
    onTestFinished(() => market.close());
    writeHostAddress(marketFolder(at('market')), market.address);
    const ledger = (home: string, ...args: string[]) =>
      json(['ledger', ...args, '--market', market.marketUrl], { home });
    for (const [who, lines] of Object.entries(expected.statements)) {
      expect(lines.length).toBeGreaterThan(0);
      expect(await ledger(who, 'statement')).toMatchObject(lines);
    }
    expect(await ledger('provider', 'receipts')).toHaveLength(1);
    const { key } = await json(['market', 'status', '--market', market.marketUrl], { home: 'tenant' });
    await json(['ledger', 'top-up', `funds:${key}`, '1'], { runs: 'market' });
    const balanceMicro = expected.statements.tenant.at(-1)!.balanceMicro + 1e6;
    expect((await ledger('tenant', 'statement')).at(-1)).toMatchObject({ amountMicro: 1e6, balanceMicro });
    expect(await json(['ledger', 'verify', '--operator'], { runs: 'market' })).toMatchObject({ isWhole: true });
  });
});
