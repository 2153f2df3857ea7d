import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { isAlive } from '../../src/util/processes.ts';
import { ThrottledLink } from '../common/throttle.ts';

/** An emulated link between an island and the coordinator. Up and down are from the island's side. */
export interface Line {
  readonly upMbitPerS: number;
  readonly downMbitPerS: number;
  readonly roundTripMs: number;
  readonly loss: number;
  /** MTU. High-bandwidth links use jumbo frames, because a Python script handles every packet. */
  readonly packetBytes: number;
}

/** One end of a link. */
export interface Place {
  /** Wraps a command so that it runs at this end. */
  readonly at: (command: readonly string[]) => readonly string[];
  /** The coordinator's address as seen from this end. */
  readonly reach: (port: number) => Promise<{ readonly host: string; readonly port: number }>;
}

export interface Lines {
  /** The emulation method, for the figure's note. */
  readonly how: string;
  readonly coordinator: Place;
  readonly islands: readonly Place[];
  close(): void;
}

const ip = (...args: readonly string[]): boolean => spawnSync('ip', args, { stdio: 'ignore' }).status === 0;

/** Deletes the namespaces left behind by killed benchmarks. */
function deleteStaleNamespaces(): void {
  const { stdout } = spawnSync('ip', ['netns', 'list'], { encoding: 'utf8' });
  for (const [namespace, owner] of (stdout ?? '').matchAll(/^heliotrope-(\d+)-\w+/gm))
    if (!isAlive(Number(owner))) ip('netns', 'delete', namespace);
}

/**
 * Gives each island its own emulated link: network namespaces if permitted, otherwise a user-space throttling proxy.
 */
export async function openLines(lines: readonly Line[]): Promise<Lines> {
  const name = (place: string | number): string => `heliotrope-${process.pid}-${place}`;
  const hub = name('hub');
  deleteStaleNamespaces();
  const made = [hub, ...lines.map((_, i) => name(i))];
  const emulators: ChildProcess[] = [];
  const close = (): void => {
    // line.py exits when stdin closes, which also removes its devices.
    for (const emulator of emulators) emulator.stdin!.end();
    for (const namespace of made) ip('netns', 'delete', namespace);
  };
  const canNamespaces = made.every((each) => ip('netns', 'add', each) && ip('-n', each, 'link', 'set', 'lo', 'up'));
  const isReady =
    canNamespaces && (await Promise.all(lines.map((line, i) => startEmulator(line, i)))).every((ready) => ready);
  if (!isReady) {
    close();
    return throttled(lines);
  }
  async function startEmulator({ packetBytes, upMbitPerS, downMbitPerS, roundTripMs, loss }: Line, i: number) {
    const args = [
      name(i),
      `10.77.${i}.2`,
      hub,
      `10.77.${i}.1`,
      packetBytes,
      upMbitPerS,
      downMbitPerS,
      roundTripMs,
      loss,
    ];
    const emulator = spawn('python3', [path.join(import.meta.dirname, 'line.py'), ...args.map(String)], {
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    emulator.on('error', () => {});
    emulators.push(emulator);
    const ready = once(emulator.stdout, 'data').then(() => true);
    return Promise.race([ready, new Promise<boolean>((failed) => emulator.once('close', () => failed(false)))]);
  }
  const placed = (namespace: string, host: string): Place => ({
    at: (command) => ['ip', 'netns', 'exec', namespace, ...command],
    reach: async (port) => ({ host, port }),
  });
  return {
    how: 'network namespaces, kernel TCP, latency and loss emulated in user space',
    coordinator: placed(hub, '127.0.0.1'),
    islands: lines.map((_, i) => placed(name(i), `10.77.${i}.1`)),
    close,
  };
}

/** Fallback without root, namespaces or Python. The proxy applies the lower bandwidth to both directions. */
function throttled(lines: readonly Line[]): Lines {
  const open: ThrottledLink[] = [];
  const here = (command: readonly string[]): readonly string[] => command;
  return {
    how: 'user-space throttling proxy (network namespaces unavailable)',
    coordinator: { at: here, reach: async (port) => ({ host: '127.0.0.1', port }) },
    islands: lines.map(({ upMbitPerS, downMbitPerS, roundTripMs, loss }) => ({
      at: here,
      reach: async (port) => {
        const bitsPerS = 1e6 * Math.min(upMbitPerS, downMbitPerS);
        const link = await ThrottledLink.open({ bitsPerS, roundTripMs, loss }, { host: '127.0.0.1', port });
        open.push(link);
        return { host: '127.0.0.1', port: link.port };
      },
    })),
    close() {
      for (const link of open) link.close();
    },
  };
}
