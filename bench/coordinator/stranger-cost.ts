import { type ChildProcess, fork } from 'node:child_process';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocket } from 'ws';
import { newIdentity } from '../../src/protocol/identity.ts';
import { FRESH, helloOf } from '../../test/coordinator/hosted.ts';
import { type Figure, median } from '../common/figures.ts';
import type { Used } from './stranger-server.ts';
import { type Crowd, STRANGER_KINDS, type StrangerKind, strangers, WRONG_HELLOS } from './strangers.ts';

/**
 * Cost of unauthenticated clients: each kind floods a fresh coordinator while honest islands join from another address.
 */

/** Attackers use several addresses, like a botnet that evades per-address rate limits. Honest islands use another. */
const ADDRESSES = 16;
const HONEST = '127.0.9.1';
/** Join timeout: an island that takes longer counts as locked out. */
const JOIN_MS = 10_000;

interface Cost extends Used {
  /** Join latency of each honest island; {@link JOIN_MS} if it was locked out. */
  readonly joinMs: readonly number[];
  /** Unauthenticated clients still connected at the end. */
  readonly held: number;
  readonly stayMs: number;
  /** The error message, if the coordinator crashed. */
  readonly ended?: string;
}

export async function strangerCost(short: boolean): Promise<readonly Figure[]> {
  const count = short ? 200 : 1_000;
  const quiet = await measured([], 0, 1_000);
  const idle = median(quiet.joinMs);
  const figures: Figure[] = [];
  for (const kind of STRANGER_KINDS)
    figures.push(...figuresOf(kind, count, idle, await measured([kind], count, 2_000)));
  figures.push(...figuresOf('all', count * STRANGER_KINDS.length, idle, await measured(STRANGER_KINDS, count, 4_000)));
  return figures;
}

function figuresOf(kind: StrangerKind | 'all', count: number, idleMs: number, cost: Cost): readonly Figure[] {
  const id = `coordinator.strangers.${kind}`;
  const lockedOut = cost.joinMs.filter((ms) => ms >= JOIN_MS).length;
  const value = median(cost.joinMs);
  if (cost.ended !== undefined)
    return [{ id: `${id}.join`, value: JOIN_MS, unit: 'ms', target: 'all admitted', met: false, note: cost.ended }];
  const hellos = kind === 'wrong-hellos' ? `; ${WRONG_HELLOS} hellos each` : '';
  return [
    {
      id: `${id}.memory`,
      value: Math.max(0, cost.bytes) / 1e6 / (count / 1_000),
      unit: 'MB per 1,000',
      target: null,
      met: null,
      note: `${count} unauthenticated clients from ${ADDRESSES} addresses; peak ${cost.sockets} sockets, ${cost.held} clients still connected after ${cost.stayMs / 1_000} s`,
    },
    {
      id: `${id}.cpu`,
      value: cost.cpuMs / count,
      unit: 'ms each',
      target: null,
      met: null,
      note: `includes concurrent honest islands${hellos}`,
    },
    {
      id: `${id}.join`,
      value,
      unit: 'ms',
      target: 'all admitted',
      met: lockedOut === 0,
      note: `join latency of an honest island (${idleMs.toFixed(0)} ms without the flood); ${cost.joinMs.length - lockedOut} of ${cost.joinMs.length} admitted, max ${Math.max(...cost.joinMs).toFixed(0)} ms`,
    },
  ];
}

/** Opens `count` clients of each kind and keeps them for `stayMs`, while honest islands join one at a time. */
async function measured(kinds: readonly StrangerKind[], count: number, stayMs: number): Promise<Cost> {
  const server = fork(path.join(import.meta.dirname, 'stranger-server.ts'), {
    execArgv: ['--disable-warning=ExperimentalWarning', '--expose-gc'],
    stdio: 'inherit',
  });
  // Ignore IPC errors: a crashed coordinator is detected by its exit status.
  server.on('error', () => {});
  const { port, invitation } = await nextMessage<{ port: number; invitation: string }>(server, 'serving');
  const islands = honestIslands(port, invitation);
  const crowds: Crowd[] = [];
  try {
    // Warm-up: the first join includes one-time loading.
    await sleep(500);
    islands.forget();
    server.send('begin');
    await nextMessage(server, 'begun');
    crowds.push(
      ...(await Promise.all(kinds.map((kind) => strangers(kind, '127.0.0.1', port, count, { addresses: ADDRESSES })))),
    );
    await sleep(stayMs);
    const held = crowds.reduce((sum, { open }) => sum + open, 0);
    server.send('end');
    const used = await nextMessage<Used>(server, 'used');
    const joinMs = await islands.end();
    return { ...used, joinMs, held, stayMs };
  } catch (error) {
    return { bytes: 0, sockets: 0, cpuMs: 0, joinMs: [JOIN_MS], held: 0, stayMs, ended: (error as Error).message };
  } finally {
    for (const crowd of crowds) crowd.close();
    await islands.end();
    server.kill('SIGKILL');
  }
}

function nextMessage<T>(child: ChildProcess, kind: string): Promise<T> {
  return new Promise((resolve, reject) => {
    const ended = (code: number | null): void => reject(new Error(`the coordinator exited with status ${code}`));
    const listen = (message: { kind: string }): void => {
      if (message.kind !== kind) return;
      child.off('message', listen).off('exit', ended);
      resolve(message as T);
    };
    child.on('message', listen).once('exit', ended);
    if (child.exitCode !== null) ended(child.exitCode);
  });
}

/** Honest islands that join with an invitation and leave, one at a time. */
function honestIslands(port: number, invitation: string) {
  const joinMs: number[] = [];
  let [isOver, number] = [false, 0];
  const joinLoop = (async () => {
    do {
      joinMs.push(await join(port, `honest-${number++}`, invitation));
      await sleep(100);
    } while (!isOver);
  })();
  return {
    forget: (): void => void joinMs.splice(0),
    /** Returns at least one measurement taken since {@link forget}. */
    async end(): Promise<readonly number[]> {
      isOver = true;
      await joinLoop;
      return joinMs.length > 0 ? joinMs : [await join(port, 'honest-last', invitation)];
    },
  };
}

/** @returns milliseconds from connecting to the welcome message */
async function join(port: number, island: string, invitation: string): Promise<number> {
  const identity = await newIdentity();
  const startMs = performance.now();
  const socket = new WebSocket(`ws://127.0.0.1:${port}/v1/run`, { perMessageDeflate: false, localAddress: HONEST });
  return new Promise((resolve) => {
    const done = (ms: number): void => {
      clearTimeout(timer);
      socket.terminate();
      resolve(ms);
    };
    const timer = setTimeout(() => done(JOIN_MS), JOIN_MS);
    socket.on('error', () => done(JOIN_MS));
    socket.on('close', () => done(JOIN_MS));
    socket.on('message', (data: Buffer, isBinary) => {
      if (isBinary) return;
      const { kind, nonce } = JSON.parse(data.toString()) as { kind: string; nonce: string };
      if (kind === 'challenge')
        void helloOf(island, identity, nonce, invitation).then((hello) => socket.send(JSON.stringify(hello)));
      else if (kind === 'admitted') socket.send(JSON.stringify(FRESH));
      else if (kind === 'welcome') done(performance.now() - startMs);
      else if (kind === 'refused') done(JOIN_MS);
    });
  });
}
