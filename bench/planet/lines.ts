import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { isAlive } from '../../src/util/processes.ts';
import { ThrottledLink } from '../throttle.ts';

/** A line between an island and the coordinator, from the island's side. */
export interface Line {
  readonly upMbitPerS: number;
  readonly downMbitPerS: number;
  readonly roundTripMs: number;
  readonly loss: number;
  /** Largest packet. Long fat lines have large ones here, as each is handled by a script. */
  readonly packetBytes: number;
}

/** One end of a line. */
export interface Place {
  /** The command with which something runs there. */
  readonly at: (command: readonly string[]) => readonly string[];
  /** The address of the coordinator, as seen from there. */
  readonly reach: (port: number) => Promise<{ readonly host: string; readonly port: number }>;
}

export interface Lines {
  /** What they are made of, for whoever reads the figures. */
  readonly how: string;
  readonly coordinator: Place;
  readonly islands: readonly Place[];
  close(): void;
}

const ip = (...words: readonly string[]): boolean => spawnSync('ip', words, { stdio: 'ignore' }).status === 0;

/** Those of benchmarks that were killed. */
function forgetOthers(): void {
  const { stdout } = spawnSync('ip', ['netns', 'list'], { encoding: 'utf8' });
  for (const [namespace, owner] of (stdout ?? '').matchAll(/^heliotrope-(\d+)-\w+/gm))
    if (!isAlive(Number(owner))) ip('netns', 'delete', namespace);
}

/** Each island at the end of a line of its own: in network namespaces, where this machine allows them, else behind a throttle in user space. */
export async function openLines(lines: readonly Line[]): Promise<Lines> {
  const name = (place: string | number): string => `heliotrope-${process.pid}-${place}`;
  const hub = name('hub');
  forgetOthers();
  const made = [hub, ...lines.map((_, i) => name(i))];
  const carriers: ChildProcess[] = [];
  const close = (): void => {
    // A carrier ends with its input, and its devices with it.
    for (const carrier of carriers) carrier.stdin!.end();
    for (const namespace of made) ip('netns', 'delete', namespace);
  };
  const canNamespaces = made.every((each) => ip('netns', 'add', each) && ip('-n', each, 'link', 'set', 'lo', 'up'));
  const isReady = canNamespaces && (await Promise.all(lines.map((line, i) => carry(line, i)))).every((ready) => ready);
  if (!isReady) {
    close();
    return throttled(lines);
  }
  async function carry({ packetBytes, upMbitPerS, downMbitPerS, roundTripMs, loss }: Line, i: number) {
    const words = [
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
    const carrier = spawn('python3', [path.join(import.meta.dirname, 'line.py'), ...words.map(String)], {
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    carrier.on('error', () => {});
    carriers.push(carrier);
    const ready = once(carrier.stdout, 'data').then(() => true);
    return Promise.race([ready, new Promise<boolean>((failed) => carrier.once('close', () => failed(false)))]);
  }
  const placed = (namespace: string, host: string): Place => ({
    at: (command) => ['ip', 'netns', 'exec', namespace, ...command],
    reach: async (port) => ({ host, port }),
  });
  return {
    how: 'network namespaces, TCP of the kernel, lines with delay and loss in user space',
    coordinator: placed(hub, '127.0.0.1'),
    islands: lines.map((_, i) => placed(name(i), `10.77.${i}.1`)),
    close,
  };
}

/** Without root, namespaces or Python. A throttle has one rate for both directions: that of the slower. */
function throttled(lines: readonly Line[]): Lines {
  const open: ThrottledLink[] = [];
  const here = (command: readonly string[]): readonly string[] => command;
  return {
    how: 'a throttle in user space, as this machine has no network namespaces for us',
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
