/**
 * `join --service`: decides which endings of an island end its service. A service manager restarts every exit status
 * but 0, 2 and 4, and those also cover endings that the host causes and may undo.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { asHelioError } from '../../api/known-error.ts';
import { FINAL_STATUSES } from '../../energy/provider/service/definition.ts';
import { OWNER_FAULTS, RETRY_MINUTES } from '../../energy/provider/service/retry.ts';

/** The exit status for an unreachable host, after which the service is restarted. */
const RESTART_STATUS = 3;
const STOPPED_STATUS = 130;

export interface ServiceAttempt {
  /** Joins the run. @returns the exit status, and whether the host stopped the run before its end */
  readonly join: () => Promise<{ readonly status: number; readonly isStoppedByHost: boolean }>;
  readonly say: (sentence: string) => void;
  readonly signal: AbortSignal;
  readonly retryMs?: number;
}

/** @returns the exit status, which is final only if the run has finished @throws a fault that the owner must fix */
export async function joinAsService({ join, say, signal, retryMs }: ServiceAttempt): Promise<number> {
  try {
    const { status, isStoppedByHost } = await join();
    return isStoppedByHost ? RESTART_STATUS : status;
  } catch (error) {
    const known = asHelioError(error);
    if (known === undefined || !FINAL_STATUSES.includes(known.exitCode) || OWNER_FAULTS.has(known.code)) throw error;
    say(`${known.code} ${known.what} ${known.remedy}`);
    say(
      `the service tries again in ${RETRY_MINUTES} minutes; to remove a provider's service: heliotrope provide --uninstall`,
    );
    await sleep(retryMs ?? 60_000 * RETRY_MINUTES, undefined, { signal }).catch(() => {});
    return signal.aborted ? STOPPED_STATUS : RESTART_STATUS;
  }
}
