/**
 * From macOS 15, Local Network privacy can deny a program the devices on its own subnet, which then look unreachable.
 * Terminal, SSH and launch daemons are exempt, but launch agents are not (Apple's TN3179).
 *
 * @returns what to do about `error`, if it may be that denial
 */
export function localNetworkRemedy(error: unknown, platform: NodeJS.Platform = process.platform): string | undefined {
  if (platform !== 'darwin' || !isHostUnreachable(error)) return undefined;
  return 'If it is on and in your local network, macOS may be blocking access. Allow node in System Settings > Privacy & Security > Local Network, or install the service to start at boot.';
}

/** Node reports a name with several addresses as an AggregateError, and libraries wrap errors in their own. */
const isHostUnreachable = (error: unknown): boolean =>
  error instanceof Error &&
  ((error as NodeJS.ErrnoException).code === 'EHOSTUNREACH' ||
    isHostUnreachable(error.cause) ||
    (error instanceof AggregateError && error.errors.some(isHostUnreachable)));
