import { hosted } from '../../test/coordinator/hosted.ts';

/**
 * Coordinator process for `stranger-cost.ts`. Reports its port and an invitation, then measures peak memory, peak
 * sockets and CPU time between the `begin` and `end` messages.
 */
const run = await hosted({});
const POLL_MS = 50;

export interface Used {
  readonly bytes: number;
  readonly sockets: number;
  readonly cpuMs: number;
}

let before = { bytes: 0, cpu: process.cpuUsage() };
let peak = { bytes: 0, sockets: 0 };
let timer: NodeJS.Timeout | undefined;
const socketsNow = (): number =>
  process.getActiveResourcesInfo().filter((resource) => resource === 'TCPSocketWrap').length;
const poll = (): void => {
  peak = {
    bytes: Math.max(peak.bytes, process.memoryUsage.rss()),
    sockets: Math.max(peak.sockets, socketsNow()),
  };
};

process.on('message', (command) => {
  if (command === 'begin') {
    globalThis.gc?.();
    peak = { bytes: 0, sockets: 0 };
    before = { bytes: process.memoryUsage.rss(), cpu: process.cpuUsage() };
    timer = setInterval(poll, POLL_MS);
    process.send!({ kind: 'begun' });
  }
  if (command === 'end') {
    clearInterval(timer);
    poll();
    const { user, system } = process.cpuUsage(before.cpu);
    const used: Used = { bytes: peak.bytes - before.bytes, sockets: peak.sockets, cpuMs: (user + system) / 1000 };
    process.send!({ kind: 'used', ...used });
  }
});
process.send!({
  kind: 'serving',
  port: run.server.port,
  invitation: await run.invite({ uses: 1_000_000, expiresAt: Math.floor(Date.now() / 1000) + 3_600 }),
});
