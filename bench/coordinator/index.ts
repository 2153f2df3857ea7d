import { type ChildProcess, execFile, fork } from 'node:child_process';
import { connect, createServer } from 'node:net';
import path from 'node:path';
import { promisify } from 'node:util';
import { codecFor } from '../../src/exchange/outer/codecs/index.ts';
import type { CodecName } from '../../src/exchange/protocol/codec-names.ts';
import { FRAGMENT, hosted, RUN } from '../../test/coordinator/hosted.ts';
import { type Figure, median } from '../common/figures.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { training } from './training.ts';

/** The coordinator's cost with many idle islands, for a large outer step, and per round of many islands. */
const here = (name: string): string => path.join(import.meta.dirname, name);
const run = promisify(execFile);

export function coordinator(options: BenchOptions): Promise<boolean> {
  const parts = { idle, step, training };
  const sections = Object.entries(parts).map(([id, measure]) => ({ id, figures: () => measure(options.short) }));
  return runSections('coordinator', sections, options);
}

/** Cost of idle islands that only send heartbeats. The simulated clients share the machine with the coordinator. */
async function idle(short: boolean): Promise<readonly Figure[]> {
  const count = short ? 1_000 : 10_000;
  const server = fork(here('idle-server.ts'), {
    execArgv: ['--disable-warning=ExperimentalWarning'],
    stdio: 'inherit',
  });
  const { port, invitation } = await nextMessage<{ port: number; invitation: string }>(server, 'serving');
  const arguments_ = [String(port), String(count), '0', invitation];
  const clients = fork(here('idle-clients.ts'), arguments_, {
    execArgv: ['--disable-warning=ExperimentalWarning'],
    stdio: 'inherit',
  });
  try {
    const { seconds: joinS } = await nextMessage<{ seconds: number }>(clients, 'joined');
    const pongs: number[] = [];
    const usages: { islands: number; cpuShare: number; rssBytes: number }[] = [];
    clients.on('message', (message: { kind: string; ms: number }) => message.kind === 'pong' && pongs.push(message.ms));
    server.on(
      'message',
      (message: { kind: string; islands: number; cpuShare: number; rssBytes: number }) =>
        message.kind === 'usage' && usages.push(message),
    );
    await new Promise((resolve) => setTimeout(resolve, short ? 6_000 : 20_000));
    const connected = Math.min(...usages.map((usage) => usage.islands));
    const sorted = pongs.toSorted((a, b) => a - b);
    const at = (share: number): number => sorted[Math.floor(share * (sorted.length - 1))]!;
    const id = `coordinator.idle.${count}`;
    return [
      {
        id: `${id}.there`,
        value: connected,
        unit: 'islands',
        target: `${count}`,
        met: connected === count,
        note: `joined in ${joinS.toFixed(1)} s`,
      },
      {
        id: `${id}.cpu`,
        value: median(usages.map((u) => u.cpuShare)),
        unit: 'cores',
        target: null,
        met: null,
        note: 'heartbeats every 2 s',
      },
      {
        id: `${id}.memory`,
        value: median(usages.map((u) => u.rssBytes)) / 1e6,
        unit: 'MB',
        target: null,
        met: null,
        note: '',
      },
      {
        id: `${id}.heartbeat`,
        value: at(0.5),
        unit: 'ms',
        target: null,
        met: null,
        note: `round trip; p99 ${at(0.99).toFixed(1)} ms`,
      },
    ];
  } finally {
    clients.kill();
    server.kill();
  }
}

function nextMessage<T>(child: ChildProcess, kind: string): Promise<T> {
  return new Promise((resolve, reject) => {
    child.on('message', (message: { kind: string }) => message.kind === kind && resolve(message as T));
    child.once('exit', (code) => reject(new Error(`exited with status ${code}`)));
  });
}

/** Duration of an outer step with eight islands, relative to a raw loopback transfer of the same bytes. */
async function step(short: boolean): Promise<readonly Figure[]> {
  const elements = short ? 10_000_000 : 100_000_000;
  const islands = 8;
  const codec: CodecName = 'int8';
  const bytes = codecFor(codec, { ...FRAGMENT, elements, tensors: [{ ...FRAGMENT.tensors[0]!, elements }] }).mostBytes;
  const served = await hosted(
    {},
    {
      elements,
      islands,
      leaseMs: 120_000,
      outer: { upCodec: codec, downCodec: codec, quorum: 'all', graceS: 60, maxStaleness: 1, innerSteps: 5 },
    },
  );
  try {
    const args = [
      here('step-clients.ts'),
      String(served.server.port),
      String(islands),
      RUN,
      String(bytes),
      codec,
      await served.invite({ uses: 100 }),
    ];
    const { stdout } = await run(process.execPath, ['--disable-warning=ExperimentalWarning', ...args]);
    const { seconds: stepS } = JSON.parse(stdout) as { seconds: number };
    const rawS = await rawTransferS(2 * islands * bytes);
    return [
      {
        id: 'coordinator.step.ratio-to-transfer',
        value: stepS / rawS,
        unit: '×',
        target: null,
        met: null,
        note: `${stepS.toFixed(1)} s vs. ${rawS.toFixed(1)} s: ${islands} islands, ${(4 * elements) / 1e6} MB of parameters, ${codec} both ways, ${((2 * islands * bytes) / 1e6).toFixed(0)} MB in total`,
      },
    ];
  } finally {
    await served.close();
  }
}

/** Seconds to send `bytes` over one loopback TCP connection. */
function rawTransferS(bytes: number): Promise<number> {
  const piece = Buffer.alloc(2 ** 20);
  return new Promise((resolve) => {
    const server = createServer((socket) => {
      let received = 0;
      socket.on('data', (data) => {
        received += data.length;
        if (received < bytes) return;
        resolve((performance.now() - startMs) / 1000);
        socket.destroy();
        server.close();
      });
    });
    let startMs = 0;
    server.listen(0, '127.0.0.1', () => {
      const socket = connect((server.address() as { port: number }).port, '127.0.0.1', () => {
        startMs = performance.now();
        let sent = 0;
        const more = (): void => {
          while (sent < bytes) {
            sent += piece.length;
            if (!socket.write(piece)) return void socket.once('drain', more);
          }
        };
        more();
      });
      socket.on('error', () => {});
    });
  });
}
