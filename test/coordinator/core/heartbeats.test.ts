import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import * as fc from 'fast-check';
import { afterEach, describe, expect, it } from 'vitest';
import { HeartbeatMonitor, heartbeatTimeoutOf } from '../../../src/coordinator/core/membership/heartbeats.ts';
import { type Hosted, hosted, Puppet } from '../hosted.ts';

const TICK_MS = 250;

describe('heartbeats', () => {
  it('expire once, and only for a silent island', () => {
    const heartbeats = new HeartbeatMonitor(15_000);
    heartbeats.seen('silent', 0);
    heartbeats.seen('talking', 0);
    const gone: (readonly [string, number])[] = [];
    for (let nowMs = 0; nowMs <= 60_000; nowMs += TICK_MS) {
      if (nowMs % 2_000 === 0) heartbeats.seen('talking', nowMs);
      for (const { island, silentMs } of heartbeats.expire(nowMs)) gone.push([island, silentMs]);
    }
    expect(gone).toEqual([['silent', 15_250]]);
  });

  it('ignore a coordinator stall of any length', async () => {
    await fc.assert(
      fc.property(fc.integer({ min: 1_000, max: 1e9 }), fc.integer({ min: 0, max: 5_000 }), (stallMs, beforeMs) => {
        const heartbeats = new HeartbeatMonitor(15_000);
        for (const island of ['a', 'b']) heartbeats.seen(island, 0);
        let nowMs = 0;
        for (; nowMs <= beforeMs; nowMs += TICK_MS) expect(heartbeats.expire(nowMs)).toEqual([]);
        // Timers fire before any socket is read.
        nowMs += stallMs;
        expect(heartbeats.expire(nowMs)).toEqual([]);
        heartbeats.seen('a', nowMs);
        const untilMs = nowMs + 15_000;
        for (; nowMs <= untilMs; nowMs += TICK_MS) {
          heartbeats.seen('a', nowMs);
          for (const { island } of heartbeats.expire(nowMs)) expect(island).toBe('b');
        }
        expect(heartbeats.expire(nowMs)).toEqual([]);
      }),
    );
  });

  it('add up the silence before and after a stall', () => {
    const heartbeats = new HeartbeatMonitor(15_000);
    heartbeats.seen('a', 0);
    let nowMs = 0;
    for (; nowMs < 10_000; nowMs += TICK_MS) expect(heartbeats.expire(nowMs)).toEqual([]);
    nowMs += 3_600_000;
    const sinceMs = nowMs;
    while (heartbeats.expire(nowMs).length === 0) nowMs += TICK_MS;
    expect(nowMs - sinceMs).toBeGreaterThan(3_000);
    expect(nowMs - sinceMs).toBeLessThan(6_000);
  });

  it('are longer for a tab, whose timers run once a minute', () => {
    expect(heartbeatTimeoutOf('process', 15_000)).toBe(15_000);
    expect(heartbeatTimeoutOf('cluster', 15_000)).toBe(15_000);
    expect(heartbeatTimeoutOf('tab', 15_000)).toBe(90_000);
    expect(heartbeatTimeoutOf('tab', 120_000)).toBe(120_000);
    const heartbeats = new HeartbeatMonitor(15_000);
    heartbeats.seen('tab', 0, 90_000);
    heartbeats.seen('tab', 1_000);
    const nowMs = Array.from({ length: 1_000 }, (_, i) => i * TICK_MS).find((ms) => heartbeats.expire(ms).length > 0);
    expect(nowMs).toBe(91_250);
  });

  it('stay alive while partial messages arrive', () => {
    const heartbeats = new HeartbeatMonitor(15_000);
    heartbeats.seen('thin', 0);
    let heard = true;
    for (let nowMs = 0; nowMs <= 60_000; nowMs += TICK_MS) expect(heartbeats.expire(nowMs, () => heard)).toEqual([]);
    heard = false;
    const gone = Array.from({ length: 100 }, (_, i) => heartbeats.expire(60_250 + i * TICK_MS, () => heard)).flat();
    expect(gone.map(({ island }) => island)).toEqual(['thin']);
  });
});

/** Blocks the event loop, and with it the coordinator, while its sockets fill. */
function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

describe('a coordinator', () => {
  const ends: (() => unknown)[] = [];
  afterEach(async () => {
    for (const end of ends.splice(0).reverse()) await end();
  });
  const puppet = (port: number, name: string): Puppet => {
    const each = new Puppet(port, name);
    ends.push(() => each.close());
    return each;
  };
  const gone = (coordinator: Hosted): readonly unknown[] =>
    coordinator.records.filter((record) => record.kind === 'island' && record.status === 'gone');

  it('that was blocked for longer than the heartbeat timeout drops no island', async () => {
    const coordinator = await hosted({}, { leaseMs: 2_000, islands: 2 });
    ends.push(() => coordinator.close());
    const attic = puppet(coordinator.server.port, 'attic');
    await attic.hello(await coordinator.invite());
    await attic.hears('welcome');
    block(3_000);
    // Heartbeats arrive in time after the stall.
    for (let i = 0; i < 10; i++) {
      attic.say({ kind: 'alive' });
      await sleep(300);
    }
    expect([attic.closed, gone(coordinator)]).toEqual([false, []]);
    await expect.poll(() => gone(coordinator), { timeout: 20_000 }).toMatchObject([{ island: 'attic' }]);
  });

  it('tells an island its heartbeat timeout, and answers heartbeats', async () => {
    const coordinator = await hosted({}, { leaseMs: 2_000, islands: 3 });
    ends.push(() => coordinator.close());
    const [tab, attic] = [puppet(coordinator.server.port, 'tab'), puppet(coordinator.server.port, 'attic')];
    await tab.hello(await coordinator.invite(), { host: 'tab' });
    await attic.hello(await coordinator.invite());
    expect((await tab.hears('admitted')).leaseS).toBe(90);
    expect((await attic.hears('admitted')).leaseS).toBe(2);
    attic.say({ kind: 'alive' });
    await attic.hears('alive');
    await expect.poll(() => gone(coordinator), { timeout: 20_000 }).toMatchObject([{ island: 'attic' }]);
    expect(tab.closed).toBe(false);
  });

  it('keeps an island whose large frame arrives slowly, and sends it heartbeats', async () => {
    const coordinator = await hosted({}, { leaseMs: 1_500, islands: 2 });
    ends.push(() => coordinator.close());
    // A slow link that forwards a few bytes at a time.
    let thin = false;
    const link = createServer((island: Socket) => {
      const server = connect(coordinator.server.port, '127.0.0.1');
      server.pipe(island);
      for (const socket of [island, server]) socket.on('error', () => {});
      island.on('close', () => server.destroy());
      const waiting: Buffer[] = [];
      island.on('data', (data) => (thin ? waiting.push(data) : server.write(data)));
      const drip = setInterval(() => {
        const next = waiting.shift();
        if (next === undefined) return;
        server.write(next.subarray(0, 100));
        if (next.length > 100) waiting.unshift(next.subarray(100));
      }, 100);
      ends.push(
        () => clearInterval(drip),
        () => server.destroy(),
      );
    });
    await new Promise<void>((resolve) => link.listen(0, '127.0.0.1', resolve));
    ends.push(() => link.close());
    const attic = puppet((link.address() as { port: number }).port, 'attic');
    await attic.hello(await coordinator.invite());
    await attic.hears('welcome');
    thin = true;
    attic.sendRaw(new Uint8Array(100_000));
    await attic.hears('alive');
    const sinceMs = performance.now();
    while (performance.now() - sinceMs < 5_000) await sleep(100);
    expect([attic.closed, gone(coordinator)]).toEqual([false, []]);
  });

  it('keeps its islands after SIGSTOP and SIGCONT', async () => {
    const script = path.join(import.meta.dirname, '../hosting.ts');
    const child = spawn(process.execPath, ['--disable-warning=ExperimentalWarning', script, '3000'], {
      stdio: ['pipe', 'pipe', 'inherit'],
    });
    ends.push(() => child.kill('SIGKILL'));
    const lines = createInterface(child.stdout);
    const said: Record<string, unknown>[] = [];
    lines.on('line', (line) => said.push(JSON.parse(line)));
    await once(lines, 'line');
    const { port, invitation } = said[0] as { port: number; invitation: string };
    const attic = puppet(port, 'attic');
    await attic.hello(invitation);
    await attic.hears('welcome');
    const heartbeat = setInterval(() => attic.say({ kind: 'alive' }), 500);
    ends.push(() => clearInterval(heartbeat));
    child.kill('SIGSTOP');
    await sleep(6_000);
    child.kill('SIGCONT');
    await sleep(4_000);
    const isGone = (record: Record<string, unknown>): boolean => record.status === 'gone';
    expect([attic.closed, said.filter(isGone)]).toEqual([false, []]);
    clearInterval(heartbeat);
    await expect.poll(() => said.filter(isGone), { timeout: 20_000 }).toMatchObject([{ island: 'attic' }]);
  });
});
