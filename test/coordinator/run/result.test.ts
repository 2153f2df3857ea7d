import {
  copyFileSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { saveResult } from '../../../src/api/join/federation.ts';
import { evaluate } from '../../../src/cli/commands/eval.ts';
import { join } from '../../../src/cli/commands/join.ts';
import { fetchRun, shareRun } from '../../../src/cli/commands/share.ts';
import { review } from '../../../src/cli/commands/site.ts';
import { loadOrCreateIdentity } from '../../../src/coordinator/config/identity-file.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { publicFilesOf } from '../../../src/coordinator/run/publish/public-files.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readLink, runInvitedTo } from '../../../src/exchange/protocol/invitation.ts';
import { resultAuthorization, resultSigner } from '../../../src/exchange/protocol/result.ts';
import { readServed } from '../../../src/host/listener/addresses.ts';
import { type HostRunOptions, hostRun } from '../../../src/host/serve-one.ts';
import { fetchResult } from '../../../src/island/node/federation/fetch-result.ts';
import { routesOf } from '../../../src/island/node/transport/routes.ts';
import { hostOptions } from '../../host/host-options.ts';
import { filesBelow, leaksIn, secretTexts } from '../run-folder/secrets.ts';

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-result-'));
const at = (...names: readonly string[]): string => path.join(root, ...names);
const folder = at('runs/federation');
const context = { runs: at('runs'), json: true, environment: { HELIOTROPE_HOME: at('home') } };
const FILES = ['README.md', 'config.json', 'model.safetensors', 'preparation.json', 'run.yaml'];

/** What a command prints on stdout. */
async function printed(command: () => Promise<unknown>): Promise<string> {
  const spy = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  try {
    await command();
    return spy.mock.calls.map(([text]) => String(text)).join('');
  } finally {
    spy.mockRestore();
  }
}

const serve = (change: Pick<HostRunOptions, 'source' | 'emit'> & Partial<HostRunOptions>) =>
  hostRun({
    ...hostOptions(at('runs'), { tls: { tls: 'self-signed' } }),
    islands: undefined,
    stop: new AbortController().signal,
    ...change,
  });

let link: string;
let summary: Summary;
let joined: { readonly result: string };
let contract: string;
let secrets: Record<string, string>;
let liveLeaks: readonly string[];
const notices: string[] = [];

// One federation: a table of two rows at the host, `visitor` only reviews it, and `north` trains it.
beforeAll(async () => {
  writeFileSync(at('example-records.csv'), 'age,value,outcome\n61,7.2,ill\n34,1.9,well\n');
  const rows = Array.from({ length: 60 }, (_, i) => `${20 + i},${i % 9},${i % 9 > 4 ? 'ill' : 'well'}`);
  writeFileSync(at('records.csv'), ['age,value,outcome', ...rows].join('\n'));
  const job = {
    model: { architecture: 'mlp', hidden: [4] },
    data: { table: './example-records.csv', target: 'outcome', private: true },
    ...{ islands: 1, outer: { strategy: 'fedavg', innerSteps: 5 }, stop: { steps: 10 } },
  };
  writeFileSync(at('federation.yaml'), JSON.stringify(job));
  const serving = Promise.withResolvers<string>();
  const over = serve({
    source: { kind: 'file', file: at('federation.yaml'), runs: at('runs') },
    emit: (line) => {
      if (line.kind === 'serving') serving.resolve(line.invitation);
      if (line.kind === 'notice') notices.push(line.sentence);
      if (line.kind === 'record' && line.record.kind === 'merge') liveLeaks = leaksIn(folder, secrets);
    },
  });
  over.catch(serving.reject);
  link = await serving.promise;
  secrets = { ...secretTexts(folder), invitation: readLink(link).invitation! };
  const visitor = { link, name: 'visitor', state: at('visitor'), reconnectTimeout: 60, out: at('contract.json') };
  contract = await printed(() => review(visitor, { ...context, json: false }));
  const site = { name: 'north', state: at('north'), data: [at('records.csv')], quiet: true, listen: false } as const;
  const options = {
    ...site,
    device: 'cpu',
    threads: 1,
    dataCache: 1,
    reconnectTimeout: 60,
    evaluate: true,
    allowUnmasked: true,
  } as const;
  joined = JSON.parse(await printed(() => join(link, options, context)));
  summary = (await over)!;
});

afterAll(() => rmSync(root, { recursive: true, force: true }));

describe('the result of a federation', () => {
  it('reaches a site before the host exits, and scores as the host’s model does', async () => {
    expect([summary.status, notices]).toEqual(['finished', ['1 site downloaded the result']]);
    expect(filesBelow(joined.result)).toEqual(FILES);
    const score = async (model: string) =>
      JSON.parse(await printed(() => evaluate(model, { data: [at('records.csv')] }, context)));
    const { loss, tokens } = await score('federation');
    expect([tokens, await score(joined.result)]).toEqual([60, expect.objectContaining({ loss, tokens })]);
  });

  it('is the folder that `runs share` writes, without secrets, site names, scores or paths of the host', async () => {
    const said = await printed(() => shareRun('federation', { out: at('shared') }, { ...context, json: false }));
    expect(said).toMatch(/lists every value of these columns: .*"outcome" \(2\)/);
    const contents = (of: string) => filesBelow(of).map((name) => [name, readFileSync(path.join(of, name))]);
    expect(contents(at('shared'))).toEqual(contents(joined.result));
    const score = summary.validationLoss.after!.toFixed(4);
    const privateTexts = { site: 'north', score, table: 'example-records' };
    expect(leaksIn(at('shared'), { ...secrets, ...privateTexts })).toEqual([]);
    for (const [name, text] of Object.entries(privateTexts)) expect(leaksIn(folder, { [name]: text })).not.toEqual([]);
    await expect(shareRun('federation', { out: folder }, context)).rejects.toMatchObject({ code: 'HELIO-1006' });
  });

  it('is written through a link to an empty folder', async () => {
    mkdirSync(at('drive'));
    symlinkSync(at('drive'), at('link'), 'junction');
    await printed(() => shareRun('federation', { out: at('link') }, context));
    expect(filesBelow(at('drive'))).toEqual(filesBelow(joined.result));
  });

  it('leaves no secret in the run folder, during training or afterwards', () => {
    expect([liveLeaks, leaksIn(folder, secrets)]).toEqual([[], []]);
  });

  it('is not scored on the host’s invented rows', async () => {
    for (const model of ['federation', joined.result])
      await expect(evaluate(model, {}, context)).rejects.toMatchObject({ remedy: expect.stringContaining('--data') });
  });

  it('leaves out an earlier model whose weights were not written', async () => {
    mkdirSync(at('runs/federation/earlier-model'));
    copyFileSync(at('runs/federation/run.yaml'), at('runs/federation/earlier-model/run.yaml'));
    onTestFinished(() => rmSync(at('runs/federation/earlier-model'), { recursive: true }));
    await printed(() => shareRun('federation', { out: at('without') }, context));
    expect(filesBelow(at('without'))).toEqual(FILES);
  });

  it('is served again with --linger, with an earlier model, only to sites that joined', async () => {
    const earlierFiles = ['config.json', 'model.safetensors', 'preparation.json', 'run.yaml'];
    mkdirSync(path.join(folder, 'earlier-model'));
    for (const name of earlierFiles) copyFileSync(path.join(folder, name), path.join(folder, 'earlier-model', name));
    const end = new AbortController();
    const listening = Promise.withResolvers<void>();
    const over = serve({
      ...{ source: { kind: 'resume', folder }, port: readServed(folder).listens.port },
      ...{ lingerS: 3_600, interrupt: end.signal, emit: () => {}, onSummary: () => listening.resolve() },
    });
    onTestFinished(async () => {
      end.abort();
      await over;
    });
    await Promise.race([listening.promise, over]);
    const fetchAs = (site: string) =>
      fetchRun(link, { state: at(site), out: at(`${site}-late`), timeout: 0 }, { ...context, json: false });
    const said = [await printed(() => fetchAs('north'))];
    said.push(await printed(() => shareRun('federation', { out: at('both') }, { ...context, json: false })));
    const requests: string[] = [];
    const read = readLink(link);
    const site = { routes: routesOf(read, []), run: runInvitedTo(read.invitation!)!, name: 'federation' };
    const identity = await loadOrCreateIdentity(at('north/island.key'));
    const onRequest = (url: string) => void requests.push(url);
    await saveResult({ ...site, identity, out: at('joined'), signal: end.signal, onRequest }, (line) =>
      said.push(line),
    );
    // The host takes the request for this file as the end of a site's download.
    expect(requests.at(-1)).toBe('/v1/runs/federation/result/README.md');
    for (const out of [at('north-late'), at('both'), at('joined')]) {
      expect(filesBelow(out)).toEqual([...FILES, ...earlierFiles.map((name) => `earlier-model/${name}`)].toSorted());
      expect(said.join('\n')).toContain(`earlier model is in ${path.join(out, 'earlier-model')}`);
      // The same bytes as the main model's files, which have no paths of the host and no hashes of its data.
      for (const name of earlierFiles)
        expect(readFileSync(path.join(out, 'earlier-model', name))).toEqual(
          readFileSync(path.join(joined.result, name)),
        );
    }
    await printed(() => evaluate(at('joined/earlier-model'), { data: [at('records.csv')] }, context));
    expect(publicFilesOf(folder, '').map(({ name }) => name)).toEqual(FILES.slice(0, -1));
    await expect(fetchAs('visitor')).rejects.toMatchObject({ what: expect.stringContaining('did not take part') });
    expect(existsSync(at('visitor-late'))).toBe(false);
  });
});

describe('a review', () => {
  it('names the strategy, and is not logged as a site that left', () => {
    expect(contract).toMatch(/method +fedavg combines the updates/);
    const log = readFileSync(path.join(folder, 'events.log'), 'utf8');
    expect(log).toContain('visitor has reviewed the run, and has not joined yet');
    expect(log).not.toContain('visitor is gone');
  });
});

describe('a result download', () => {
  it('is signed for one run and one day', async () => {
    const identity = await newIdentity();
    const header = await resultAuthorization(identity, 'a-0123abcd', 1_000_000);
    expect(await resultSigner(header, 'a-0123abcd', 1_003_600)).toBe(identity.publicKey);
    expect(await resultSigner(header, 'b-0123abcd', 1_000_000)).toBeUndefined();
    expect(await resultSigner(header, 'a-0123abcd', 1_100_000)).toBeUndefined();
  });

  it.each([
    ['a path outside its folder', { name: '../escaped.json', bytes: 2 }, 'HELIO-4004'],
    ['code', { name: 'modeling_x.py', bytes: 2 }, 'HELIO-4004'],
    ['a path outside the earlier model', { name: '../../escaped.json', bytes: 2, isEarlier: true }, 'HELIO-4004'],
    ['a file that is cut short', { name: 'config.json', bytes: 3 }, 'HELIO-4002'],
    ['more than the disk holds', { name: 'config.json', bytes: 2 ** 52 }, 'HELIO-3002'],
  ])('saves nothing when the host lists %s', async (_, file, code) => {
    const list =
      'isEarlier' in file ? { files: [{ name: 'a.json', bytes: 2 }], earlierModel: [file] } : { files: [file] };
    const host = createServer(({ url }, response) =>
      response.end(url!.endsWith('/result') ? JSON.stringify(list) : '{}'),
    );
    await new Promise<void>((resolve) => host.listen(0, '127.0.0.1', resolve));
    onTestFinished(() => void host.close());
    const addresses = [`127.0.0.1:${(host.address() as AddressInfo).port}`];
    const routes = routesOf({ addresses, run: 'a', secure: false, fingerprint: undefined }, []);
    const parent = mkdtempSync(at('site-'));
    const options = { routes, run: 'a-0123abcd', name: 'a', out: path.join(parent, 'result'), patienceS: 0 };
    await expect(
      fetchResult({ ...options, identity: await newIdentity(), signal: new AbortController().signal }),
    ).rejects.toMatchObject({ code });
    expect(readdirSync(parent)).toEqual([]);
  });
});
