import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';
import type { DataPlatform } from '../../src/island/data/data-port.ts';
import { openDelivered } from '../../src/island/data/delivered-data.ts';
import { PieceFiles } from '../../src/island/node/data/piece-files.ts';
import { DataRequests } from '../../src/island/node/transport/data-requests.ts';
import { DeliveredShards } from '../../src/run/data/delivered-shards.ts';
import { prepareData } from '../../src/run/data/prepare-data.ts';
import { hosted, Puppet } from '../../test/coordinator/hosted.ts';
import { type Figure, publish } from '../common/figures.ts';
import type { BenchOptions } from '../common/sections.ts';
import { type Link, ThrottledLink } from '../common/throttle.ts';

const ISLANDS = 4;
const HOME: Link = { bitsPerS: 20e6, roundTripMs: 80, loss: 0 };
const FOREVER_MS = 3_600_000;

/** Data delivery to an island: bytes downloaded and time to first batch, over loopback and over a home link. */
export async function delivery({ short, json }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-delivery-'));
  const megabytes = short ? 5 : 100;
  const data = writeCorpus(home, megabytes);
  const run = { data, islands: ISLANDS, context: 128, batch: 8, tokenizer: { vocabularySize: 1024 } };
  const job = resolveJob(parseRunFile(JSON.stringify(run), 'bench.yaml'), 'bench');
  const { preparation } = await prepareData(job, home);
  const folder = path.join(home, 'delivery');
  const shards = new DeliveredShards({ job, preparation, dataFolder: home, folder }, (message) =>
    console.error(message),
  );
  const host = await hosted({ job, data: shards }, { islands: ISLANDS, leaseMs: FOREVER_MS });
  const figures: Figure[] = [];
  const add = (id: string, value: number, unit: string, note = ''): void =>
    void figures.push({ id: `delivery.${id}`, value, unit, target: null, met: null, note });
  try {
    const island = new Puppet(host.server.port, 'island-1');
    await island.hello(host.invite());
    const { data: offer } = await island.hears('welcome');
    if (offer.kind === 'private') throw new TypeError('private');
    for (const { name, link, note } of [
      { name: 'cold', link: undefined, note: `the host must first tokenize a quarter of ${megabytes} MB` },
      { name: 'loopback', link: undefined, note: 'the shard is already tokenized' },
      { name: 'home', link: HOME, note: `the same over ${HOME.bitsPerS / 1e6} Mbit/s and ${HOME.roundTripMs} ms` },
    ]) {
      const proxy = link && (await ThrottledLink.open(link, { host: '127.0.0.1', port: host.server.port }));
      const platform = dataPlatform(proxy?.port ?? host.server.port, path.join(home, name));
      const startMs = performance.now();
      const opened = await openDelivered(offer, job, 1, false, platform);
      await opened.data.batches(0);
      add(`${name}.first-batch`, (performance.now() - startMs) / 1000, 's', note);
      add(
        `${name}.first-batch-bytes`,
        platform.bytes() / 1e6,
        'MB',
        'index and data pieces downloaded before the first batch',
      );
      if (name === 'loopback') {
        for (let step = 1; step < 1_000; step++) await opened.data.batches(step);
        add(`${name}.all-bytes`, platform.bytes() / 1e6, 'MB', "after 1,000 steps: the island's whole shard");
      }
      platform.close();
      await proxy?.close();
    }
    island.close();
  } finally {
    await shards.close(true);
    await host.close();
    rmSync(home, { recursive: true, force: true });
  }
  publish('delivery', startedAt, figures, json);
  return true;
}

/** Repeats the novels with a different prefix each time, so that no two data pieces are identical. */
function writeCorpus(home: string, megabytes: number): string {
  const folder = path.resolve(import.meta.dirname, '../../data/austen');
  const novels = readdirSync(folder)
    .filter((name) => name.endsWith('.txt'))
    .map((name) => readFileSync(path.join(folder, name), 'utf8'));
  const texts: string[] = [];
  for (let bytes = 0, i = 0; bytes < 1e6 * megabytes; i++) {
    const text = `${i} ${novels[i % novels.length]!}`;
    texts.push(text);
    bytes += text.length;
  }
  writeFileSync(path.join(home, 'corpus.txt'), texts.join('\n\n'));
  return 'corpus.txt';
}

function dataPlatform(port: number, folder: string): DataPlatform & { bytes(): number; close(): void } {
  const requests = new DataRequests([
    { url: `ws://127.0.0.1:${port}/v1/run`, fingerprint: undefined, localAddress: undefined },
  ]);
  let bytes = 0;
  return {
    async get(wanted, headers) {
      const response = await requests.get(wanted, headers);
      if (response.ok) bytes += Number(response.headers.get('content-length'));
      return response;
    },
    store: new PieceFiles(folder, 4e9, () => {}),
    say: () => {},
    // Short timeout, so that prefetching stops soon after the host closes. A host that is tokenizing still responds.
    patienceMs: 10_000,
    bytes: () => bytes,
    close: () => requests.close(),
  };
}
