import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { Listener } from '../../src/net/listener.ts';
import type { Figure } from '../common/figures.ts';
import { type Line, openLines, type Place } from './lines.ts';

/**
 * Throughput on a high-bandwidth, high-latency link, by number of connections and TCP buffer size. This file also runs
 * as both endpoints: a host's listener and an island's WebSocket.
 */

const MIB = 2 ** 20;
const AMOUNT_MIB = 256;
const SELF = fileURLToPath(import.meta.url);
/** Buffers of several times the bandwidth-delay product; the usual system limit is 4 MiB. */
const LARGE = '4096 131072 67108864';

export async function streamFigures(line: Line, what: string): Promise<readonly Figure[]> {
  const { how, coordinator, islands, close } = await openLines([line]);
  const processes: ChildProcess[] = [];
  const start = (place: Place, ...args: readonly (string | number)[]): ChildProcess => {
    const [command, ...rest] = place.at([process.execPath, SELF, ...args.map(String)]);
    const child = spawn(command!, rest, { stdio: ['ignore', 'pipe', 'inherit'] });
    processes.push(child);
    return child;
  };
  const printedNumber = async (child: ChildProcess): Promise<number> =>
    Number(String((await once(child.stdout!, 'data'))[0]));
  const enlarge = async (place: Place): Promise<void> => {
    for (const buffer of ['tcp_rmem', 'tcp_wmem']) {
      const [command, ...rest] = place.at(['sysctl', '-qw', `net.ipv4.${buffer}=${LARGE}`]);
      await once(spawn(command!, rest, { stdio: 'ignore' }), 'close');
    }
  };
  try {
    const [island] = islands;
    const { host, port } = await island!.reach(await printedNumber(start(coordinator, 'take')));
    const rates = async (streams: number): Promise<number> =>
      printedNumber(start(island!, 'give', host, port, streams));
    const figure = (id: string, value: number, note: string): Figure => ({
      id: `planet.links.${id}`,
      value,
      unit: 'Mbit/s',
      target: null,
      met: null,
      note: `${what}; ${note}`,
    });
    const figures = [figure('one-connection', await rates(1), how), figure('four-connections', await rates(4), how)];
    // The throttling proxy terminates TCP locally, so the window size has no effect.
    if (island!.at([]).length === 0) return figures;
    await Promise.all([enlarge(coordinator), enlarge(island!)]);
    return [...figures, figure('one-connection-large-buffers', await rates(1), `tcp_rmem and tcp_wmem ${LARGE}`)];
  } finally {
    for (const child of processes) child.kill();
    close();
  }
}

/** Receiver: prints its port and discards all data. */
async function runReceiver(): Promise<void> {
  const listener = await Listener.start({
    host: '0.0.0.0',
    port: 0,
    tls: undefined,
    known: { hosts: [], origins: [] },
    nowMs: () => performance.now(),
  });
  listener.attach(['line'], {
    knows: () => false,
    request: async () => {},
    turnedAway() {},
    socket(socket, wire) {
      listener.guard.letIn(wire);
      socket.on('error', () => {}).on('message', (_, isBinary) => isBinary || socket.close());
    },
  });
  console.log(listener.port);
}

/** Sender: sends as `--streams` does and prints the throughput in Mbit/s. */
function runSender(host: string, port: number, streams: number): void {
  const frame = { head: new Uint8Array(0), piece: new Uint8Array(MIB) };
  const beganMs = performance.now();
  const wire = openWebSocket(
    { url: `ws://${host}:${port}/v1/run`, streams, fingerprint: undefined, localAddress: undefined },
    {
      async opened() {
        for (let sent = 0; sent < AMOUNT_MIB; sent++) await new Promise<void>((left) => wire.sendFrame(frame, left));
        wire.send('that is all');
      },
      closed: () => console.log((8 * wire.bytesWritten) / 1000 / (performance.now() - beganMs)),
      failed: ({ why }) => console.error(why),
      message() {},
      notBefore() {},
    },
  );
}

if (process.argv[1] === SELF) {
  const [role, host = '', port, streams] = process.argv.slice(2);
  if (role === 'take') await runReceiver();
  else runSender(host, Number(port), Number(streams));
}
