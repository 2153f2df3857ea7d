import { hosted } from './hosted.ts';

/**
 * Runs a coordinator in its own process, for tests that limit its file descriptors. Prints its port and an invitation
 * as one line of JSON.
 */
const run = await hosted({}, { leaseMs: 60_000 });
const invitation = await run.invite({ uses: 1_000 });
console.log(JSON.stringify({ port: run.server.port, invitation }));
process.stdin.resume().on('end', () => process.exit(0));
