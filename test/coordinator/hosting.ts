import { hosted } from './hosted.ts';

/**
 * Runs a coordinator in its own process, for tests that suspend it. Prints its port, an invitation and its records as
 * lines of JSON.
 */
const say = (value: unknown): void => void process.stdout.write(`${JSON.stringify(value)}\n`);
const port = Number(process.argv[3] ?? 0);
const coordinator = await hosted({ port, onRecord: say }, { leaseMs: Number(process.argv[2]), islands: 2 });
say({ port: coordinator.server.port, invitation: await coordinator.invite() });
