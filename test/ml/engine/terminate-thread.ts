/** Usage: node terminate-thread.ts run|compile end|exit */
import { setTimeout as sleep } from 'node:timers/promises';
import '../../../src/ml/engine/native-library.ts';
import { ThreadClient } from '../../../src/util/threads.ts';

const [work, ending] = process.argv.slice(2);
const busy = Promise.withResolvers();
const thread = new ThreadClient(new URL('./busy-thread', import.meta.url), 'busy', busy.resolve);
const call = thread.call(work!, []).catch((error) => error.what);
await busy.promise;
await sleep(10);
if (ending === 'exit') process.exit(7);
await thread.end();
process.stdout.write(`${await call}\n`);
