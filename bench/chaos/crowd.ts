import { setPriority } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { STRANGER_KINDS, strangers } from '../../test/shared/strangers.ts';

/**
 * `node crowd.ts PORT PER_SECOND`: opens unauthenticated connections of every kind at the given rate, from many
 * loopback addresses. Each stays open for a few seconds unless the server closes it. Reports the total to the parent
 * process every second, and runs until killed.
 */
const [port, perSecond] = process.argv.slice(2).map(Number) as [number, number];
const STAY_MS = 4_000;
const ADDRESSES = 64;
const each = Math.max(1, Math.ceil(perSecond / STRANGER_KINDS.length));

// Real attackers use their own CPUs. Lower the priority so that this process does not starve the run.
setPriority(10);

// Exit with the parent process.
process.once('disconnect', () => process.exit());

let sent = 0;
const sendWave = async (kind: (typeof STRANGER_KINDS)[number]): Promise<void> => {
  const crowd = await strangers(kind, '127.0.0.1', port, each, { addresses: ADDRESSES });
  sent += each;
  await sleep(STAY_MS);
  crowd.close();
};
setInterval(() => process.send?.({ kind: 'crowd', sent }), 1_000);
for (;;) {
  // Cycle through all kinds once per second.
  for (const kind of STRANGER_KINDS) {
    void sendWave(kind);
    await sleep(1_000 / STRANGER_KINDS.length);
  }
}
