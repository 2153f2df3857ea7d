import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { Presence, type PresenceOptions } from './presence.ts';
import type { HostInfo } from './tables.ts';

/** Heartbeats run in a worker thread, because writing a large model can block the main thread for seconds. */

const port = callerPort();
let presence: Presence | undefined;

answerCalls(
  port,
  {
    begin: (options: PresenceOptions) => {
      presence = new Presence(options, (look) => notify(port, look));
      return presence.begin();
    },
    tell: (told: HostInfo) => presence?.tell(told),
    end: () => presence?.end(),
  },
  () => [],
);
