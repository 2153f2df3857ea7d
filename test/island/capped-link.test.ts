import { afterEach, expect, it } from 'vitest';
import type { RunRecord } from '../../src/coordinator/core/events.ts';
import { BandwidthLimiter } from '../../src/exchange/net/bandwidth-limiter.ts';
import { ON_WIRE } from '../../src/exchange/protocol/link-share.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { type Hosted, hosted } from '../coordinator/hosted.ts';
import { fakeHost, fakeTrainer, realExchange } from './fakes.ts';

/** A 1 MiB model over a capped link, on which one full piece takes longer than the lease. */

const ELEMENTS = 2 ** 18;
const BITS_PER_S = 6e6;
const LEASE_MS = 1_000;
/** The limiter's burst allowance, plus one piece in flight. */
const BURST_S = 0.25 + 0.1;
const MIN_MS = 1000 * ((8 * ON_WIRE * 4 * ELEMENTS) / BITS_PER_S - BURST_S);

const capped = (): BandwidthLimiter => {
  const turns = new BandwidthLimiter();
  turns.share.bitsPerS = BITS_PER_S;
  return turns;
};

let run: Hosted;
let connection: ReconnectingConnection;
afterEach(async () => {
  connection.close();
  await run.close();
});

/** Trains until the first merge. @returns event times, and the islands that were dropped */
async function untilMerged(caps: {
  readonly up?: BandwidthLimiter;
  readonly down?: BandwidthLimiter;
  readonly host?: BandwidthLimiter;
}) {
  const records: RunRecord[] = [];
  const atMs = { admitted: 0, sent: 0, merged: 0 };
  run = await hosted(
    {
      up: caps.host,
      onRecord: (record) => {
        records.push(record);
        if (record.kind === 'merge') atMs.merged ||= performance.now();
      },
    },
    { elements: ELEMENTS, leaseMs: LEASE_MS },
  );
  const url = `ws://127.0.0.1:${run.server.port}/v1/run`;
  connection = new ReconnectingConnection({
    openWire: (route, handlers) => openWebSocket(route, handlers, caps.down),
    up: caps.up,
    routes: [{ url, fingerprint: undefined, localAddress: undefined }],
    patienceS: 10,
    log: () => {},
  });
  const host = fakeHost({
    name: 'attic',
    invitation: await run.invite(),
    welcomed: () => {
      atMs.admitted = performance.now();
    },
  });
  const trainer = fakeTrainer({
    snapshot: async () => {
      atMs.sent ||= performance.now();
      return new Float32Array(ELEMENTS).fill(0.5);
    },
  });
  void new IslandSession(host, connection, trainer, realExchange()).run().catch(() => {});
  await expect.poll(() => atMs.merged).toBeGreaterThan(0);
  const gone = records.filter((record) => record.kind === 'island' && record.status === 'gone');
  return { atMs, gone };
}

it('an island respects its upload cap and keeps its lease', async () => {
  const { atMs, gone } = await untilMerged({ up: capped() });
  expect(atMs.merged - atMs.sent).toBeGreaterThan(MIN_MS);
  expect(gone).toEqual([]);
});

it('an island respects its download cap', async () => {
  const { atMs, gone } = await untilMerged({ down: capped() });
  // Training starts once the model has arrived. The operating system buffers part of it early.
  expect(atMs.sent - atMs.admitted).toBeGreaterThan(MIN_MS / 2);
  expect(gone).toEqual([]);
});

it('a coordinator respects its own upload cap', async () => {
  const { atMs, gone } = await untilMerged({ host: capped() });
  expect(atMs.sent - atMs.admitted).toBeGreaterThan(MIN_MS);
  expect(gone).toEqual([]);
});
