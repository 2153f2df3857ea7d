import type { SessionContext } from '../../core/session/context.ts';
import type { SessionHooks } from '../../core/session/feature.ts';

/** The `software` field of the releases 0.2.0 and 0.3.0, which both have the package version 0.1.0. */
const ROUND_CHECKING_SOFTWARE = 'heliotrope 0.1.0';

/**
 * Lets a host up to 0.3.0 verify this island. Such a host discards every update of a verified island whose `software`
 * field differs from its own, and reads that field for nothing that it shows or stores. This version takes the same
 * steps on that host's run, so the island reconnects once with the host's value. The host then recomputes its rounds.
 */
export function releasedHostHooks({ platform, connection }: SessionContext): SessionHooks {
  let knowsStepChecks: boolean | undefined;
  let usesReleasedName = false;
  return {
    helloFields: async () => (usesReleasedName ? { software: ROUND_CHECKING_SOFTWARE } : {}),
    onAdmitted(capabilities) {
      // Only the first hello tells the versions apart: later ones omit the capability if the host did not use it.
      if (platform.answers !== undefined) knowsStepChecks ??= capabilities.includes('step-checks');
    },
    onWelcome({ checked }) {
      if (checked !== true || knowsStepChecks !== false || usesReleasedName) return;
      usesReleasedName = true;
      platform.say(
        'the host has version 0.3.0 or earlier; reconnecting in compatibility mode, so that it verifies this island',
      );
      connection.sleep();
      connection.awaken();
    },
  };
}
