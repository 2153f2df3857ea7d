/** Viewers of a public page. Each has its own loopback address (Linux), and polls as the page does. */

import { get } from 'node:https';
import { constants, setPriority } from 'node:os';
import { createSecureContext } from 'node:tls';

export interface ViewerCounts {
  answered: number;
  failed: number;
}

/** The mean interval of the page (web/src/public/followed.svelte.ts). */
const POLL_MS = 15_000;
const [url, viewers] = [process.argv[2]!, Number(process.argv[3])];
const counts: ViewerCounts = { answered: 0, failed: 0 };
let isWatching = false;
const secureContext = createSecureContext();
// Real viewers do not use the host's CPUs.
setPriority(constants.priority.PRIORITY_LOW);

function poll(viewer: number): void {
  const localAddress = `127.1.${viewer >> 7}.${1 + (viewer & 127)}`;
  // The benchmark's own host has a self-signed certificate. No TLS session is reused, which is the costly case.
  const options = { agent: false, localAddress, rejectUnauthorized: false, headers: { 'accept-encoding': 'gzip' } };
  get(url, { ...options, ...{ secureContext } }, (answer) =>
    answer.resume().on('end', () => counts[answer.statusCode === 200 ? 'answered' : 'failed']++),
  ).on('error', () => counts.failed++);
}

for (let viewer = 0; viewer < viewers; viewer++)
  setTimeout(
    () => {
      const turn = (): unknown => isWatching && poll(viewer);
      turn();
      setInterval(turn, POLL_MS);
    },
    (viewer / viewers) * POLL_MS,
  );

process.on('message', (watches: boolean) => {
  isWatching = watches;
  process.send!(counts);
});
process.on('disconnect', () => process.exit());
