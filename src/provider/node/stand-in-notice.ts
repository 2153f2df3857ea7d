import type { Origin } from '../../energy/figure.ts';

/**
 * Logs once when a value switches from its configured source to a fallback, and once when it switches back. The source
 * logs the cause.
 */
export function standInNotice(what: string, say: (sentence: string) => void): (origin: Origin | undefined) => void {
  let before: 'own' | 'stand-in' | 'unknown' = 'own';
  return (origin) => {
    const now = origin === undefined ? 'unknown' : origin.insteadOf === undefined ? 'own' : 'stand-in';
    if (now === before) return;
    before = now;
    if (origin === undefined) say(`${what} is not known.`);
    else if (now === 'own') say(`${what} comes from ${origin.method} again.`);
    else say(`${what}: falling back to ${origin.method} (${origin.quality}).`);
  };
}
