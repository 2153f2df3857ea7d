/**
 * Process differences. On Windows `child.kill` always terminates at once, so a parent stops a child by closing its
 * stdin (`--exit-on-stdin-close`).
 */

/** Signals that ask a process to stop. Windows sends SIGBREAK for Ctrl-Break, and SIGHUP when the console closes. */
export const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGBREAK'] as const;

/** Whether a process may have been killed from outside. Windows reports that as an exit status, not as a signal. */
export const mayBeKilled = (
  status: number | null,
  signal: NodeJS.Signals | null,
  platform: NodeJS.Platform = process.platform,
): boolean => signal !== null || (platform === 'win32' && status !== 0);
