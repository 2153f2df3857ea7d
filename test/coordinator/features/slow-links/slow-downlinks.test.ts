import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { describe, expect, it } from 'vitest';
import { WebSocket, WebSocketServer } from 'ws';
import { islandStatusOf } from '../../../../src/coordinator/api/island-status.ts';
import type { Event } from '../../../../src/coordinator/core/events.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf } from '../../../../src/coordinator/core/membership/roster.ts';
import { classifyDownlinks } from '../../../../src/coordinator/features/slow-links/slow-downlinks.ts';
import { transition } from '../../../../src/coordinator/state-machine.ts';
import { BandwidthMeter } from '../../../../src/exchange/net/bandwidth-meter.ts';
import { explainedStatus } from '../../../../src/exchange/protocol/status.ts';
import { settingsFor } from '../../world.ts';

const delivery = (island: string, receivingMs: number, mergeMs: number) => ({ island, receivingMs, mergeMs });

describe('a downlink', () => {
  it.each([
    ['is slow compared with faster ones', [10, 20, 15_000], ['usual', 'usual', 'slow']],
    ['is normal if it had a smaller share of the host’s link', [2_700, 2_700, 20_000], ['usual', 'usual', 'usual']],
    ['is normal if all downloads take a minute', [60_000, 55_000, 100_000], ['usual', 'usual', 'usual']],
    ['is normal if it is the only one', [60_000], ['usual']],
    ['is slow if the only other one is much faster', [10, 60_000], ['usual', 'slow']],
  ])('%s', (_, mergeMs, expected) => {
    const links = classifyDownlinks(mergeMs.map((ms, i) => delivery(`${i}`, 0, ms)));
    expect([...links.values()]).toEqual(expected);
  });

  it('stays slow until it is much faster', () => {
    const links = (ms: number) =>
      classifyDownlinks([delivery('a', 0, 10), delivery('b', 0, ms)], (name) => name === 'b');
    expect([links(6_000).get('b'), links(4_000).get('b')]).toEqual(['slow', 'usual']);
  });

  it('counts as receiving until its download is complete', () => {
    const links = classifyDownlinks([delivery('a', 0, 10), delivery('b', 0, 10), delivery('c', 12_000, 0)]);
    expect(links.get('c')).toBe('receiving');
  });
});

it('a download lasts until all is read, including data sent during the first ping', async () => {
  const server = new WebSocketServer({ port: 0 });
  const client = new WebSocket(`ws://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const [[socket, request]] = await Promise.all([once(server, 'connection'), once(client, 'open')]);
  try {
    const meter = new BandwidthMeter(socket, request.socket, () => performance.now());
    expect(meter.receivingMs).toBe(0);
    let pings = 0;
    client.on('ping', () => pings++);
    client.pause();
    for (let part = 0; part < 2; part++) {
      meter.begins(100_000);
      await new Promise((resolve) => socket.send(new Uint8Array(100_000), resolve));
      meter.left();
    }
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(meter.receivingMs).toBeGreaterThan(45);
    client.resume();
    await expect.poll(() => meter.receivingMs).toBe(0);
    expect(meter.outBitsPerS).toBeGreaterThan(0);
    // Each transfer gets its own ping.
    expect(pings).toBe(2);
  } finally {
    client.terminate();
    server.close();
  }
});

describe('an island with a slow downlink', () => {
  const names = ['a', 'b', 'thin'];
  const settings = settingsFor(
    { innerSteps: 10, downCodec: 'int4' },
    { expectedIslands: 3, steps: 1_000, leaseMs: 1e9 },
  );

  function run(given = settings) {
    let [state, nowMs] = [initialState(given), 0];
    const said: string[] = [];
    const tell = (event: Event, afterMs = 0): void => {
      nowMs += afterMs;
      const outcome = transition(given, state, event, nowMs);
      state = outcome.state;
      for (const effect of outcome.effects)
        if (effect.kind === 'send') said.push(`${effect.island} ${effect.message.kind}`);
        else if (effect.kind === 'merge') said.push(`merged for ${effect.receivers.join(' ')}`);
        else if (effect.kind === 'disconnect') said.push(`disconnects ${effect.island}`);
    };
    const validate = (): void => {
      const { id, parts = [] } = state.evaluation ?? {};
      for (const [part, { asked }] of parts.entries())
        for (const { island } of asked)
          tell({ kind: 'evaluated', island, evaluation: id!, part, lossSum: 1, tokens: 1 });
    };
    for (const island of names) tell({ kind: 'joined', island, key: island, invitation: null, holds: [] });
    for (const island of names) tell({ kind: 'ready', island, restored: null });
    validate();
    /** Plays a round in which islands upload as soon as they are pulled. */
    const round = (due: readonly string[], handsIn = due): readonly string[] => {
      said.length = 0;
      const { version } = state.fragments[0]!;
      nowMs += 1_000;
      for (const island of due) tell({ kind: 'due', island, fragment: 0, version, slackMs: 1e6 });
      const work = { kind: 'contributed', fragment: 0, version, round: version + 1, steps: 10, tokens: 1_000 } as const;
      for (const island of handsIn) tell({ ...work, island, length: 1 });
      validate();
      return [...said];
    };
    return { tell, round, said, state: () => state };
  }

  it('is neither awaited nor pulled during a download, and uploads afterwards', () => {
    const { tell, round, state } = run();
    tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
    const said = round(['a', 'b']);
    expect(state().merges).toBe(1);
    expect(state().merges).toBe(1);
    expect(said).not.toContain('thin pull');
    expect(said).toContain('merged for a b thin');
    tell({ kind: 'downlink', island: 'thin', is: 'slow' });
    // It is pulled although it is not due.
    expect(round(['a', 'b'], names)).toContain('thin pull');
    expect(state().merges).toBe(2);
    expect(state().fragments[0]!.runStep).toBe(20);
  });

  it('is no longer due after the merge, even if it was downloading again', () => {
    const { tell, round, state } = run();
    tell({ kind: 'downlink', island: 'thin', is: 'slow' });
    tell({ kind: 'due', island: 'thin', fragment: 0, version: 0, slackMs: 1e6 }, 1_000);
    tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
    round(['a', 'b']);
    expect([state().merges, state().islands.tallies[0]!.due.size]).toEqual([1, 0]);
  });

  it('stops training when two rounds behind, until it has caught up', () => {
    const { tell, round, said } = run();
    tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
    expect([1, 2, 3].map(() => round(['a', 'b']).includes('thin wait'))).toEqual([false, true, false]);
    tell({ kind: 'downlink', island: 'thin', is: 'slow' });
    expect(said.at(-1)).toBe('thin start');
  });

  it('gets no more broadcasts once stopped, if each holds the full model', () => {
    const { tell, round } = run({ ...settings, outer: { ...settings.outer, downCodec: 'f32' } });
    tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
    expect([1, 2, 3].map(() => round(['a', 'b']).includes('merged for a b thin'))).toEqual([true, true, false]);
  });

  function resting() {
    const made = run();
    const fallBehind = (): void => {
      made.tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
      for (let merge = 0; merge < 10; merge++) made.round(['a', 'b']);
      made.tell({ kind: 'downlink', island: 'thin', is: 'slow' });
    };
    fallBehind();
    made.tell({ kind: 'joined', island: 'thin', key: 'thin', invitation: null, holds: [] });
    made.tell({ kind: 'ready', island: 'thin', restored: null });
    // An empty update does not show that it keeps up.
    made.round(['a', 'b']);
    made.tell({ kind: 'contributed', island: 'thin', fragment: 0, version: 10, round: 1, steps: 0, tokens: 0 });
    expect(made.state().merges).toBe(11);
    fallBehind();
    return made;
  }

  it('is paused after falling behind twice, is told why, and retries later', () => {
    const { tell, round, said, state } = resting();
    tell({ kind: 'standing', island: 'thin', standing: explainedStatus('training', 'policy', null) });
    expect(islandStatusOf(settings, state(), islandOf(state().islands, 'thin')!)).toMatchObject({
      state: 'away',
      reason: 'thin-downlink',
      next: { what: expect.stringContaining('pauses for 10 min') },
    });
    expect(round(['a', 'b']).join()).not.toContain('thin');
    tell({ kind: 'tick' }, 590_000);
    expect(said).not.toContain('disconnects thin');
    tell({ kind: 'tick' }, 10_000);
    expect(said).toContain('disconnects thin');
  });

  it('ends its pause when the run needs it', () => {
    const { tell, said } = resting();
    for (const island of ['a', 'b']) tell({ kind: 'left', island, reason: 'gone' });
    tell({ kind: 'tick' });
    expect(said.at(-1)).toBe('disconnects thin');
  });

  it('gets the latest model after missing many merges', () => {
    const { tell, round, state } = run();
    tell({ kind: 'downlink', island: 'thin', is: 'receiving' });
    const receivers = Array.from({ length: 10 }, () => round(['a', 'b']).find((word) => word.startsWith('merged for')));
    expect([receivers[7], receivers[8]]).toEqual(['merged for a b thin', 'merged for a b']);
    expect(state().merges).toBe(10);
    tell({ kind: 'downlink', island: 'thin', is: 'usual' });
    expect(round(['a', 'b'])).not.toContain('thin pull');
    expect(state().merges).toBe(11);
  });
});
