import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { Presence, type PresenceOptions } from './presence.ts';
import type { Told } from './tables.ts';

/** In a thread of its own: a host that writes a large model is busy for seconds, and not gone. */

const port = callerPort();
let presence: Presence | undefined;

answerCalls(
  port,
  {
    begin: (options: PresenceOptions) => {
      presence = new Presence(options, (look) => notify(port, look));
      return presence.begin();
    },
    tell: (told: Told) => presence?.tell(told),
    end: () => presence?.end(),
  },
  () => [],
);
