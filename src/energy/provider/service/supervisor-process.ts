/** The program that launchd and Task Scheduler start. Its argument is the site folder. */
import { STOP_SIGNALS } from '../../../util/platform/processes.ts';
import { desktopIdleMs } from '../inputs/desktop-idle.ts';
import { answerIdleRequest } from '../inputs/idle-relay.ts';
import { supervise } from './supervisor.ts';

const folder = process.argv[2]!;
const stop = new AbortController();
for (const signal of STOP_SIGNALS) process.on(signal, () => stop.abort());
await supervise(folder, { signal: stop.signal, onStandby: () => answerIdleRequest(folder, () => desktopIdleMs()) });
