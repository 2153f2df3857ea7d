import { HelioError } from '../../util/errors.ts';
import { readPair } from './tls.ts';

/** Poll interval. Another program renews certificates every few weeks. */
const POLL_MS = 10_000;

interface Pair {
  readonly cert: string;
  readonly key: string;
}

/**
 * Polls the certificate files and switches to a renewed certificate. Invitations stay valid, because a CA signed both.
 * An unusable pair is ignored, and is reported only if it persists, because the certificate and key are not written
 * atomically.
 * @param inUse the current certificate and key
 * @returns a function that stops polling
 */
export function watchCertificate(
  files: { readonly cert: string; readonly key: string },
  inUse: Pair,
  handlers: { readonly use: (pair: Pair) => void; readonly say: (sentence: string) => void },
  everyMs = POLL_MS,
): () => void {
  let current = inUse;
  let [lastError, reported]: [string | undefined, string | undefined] = [undefined, undefined];
  const poll = (): void => {
    try {
      const pair = readPair(files.cert, files.key);
      [lastError, reported] = [undefined, undefined];
      if (pair.cert === current.cert && pair.key === current.key) return;
      handlers.use(pair);
      current = pair;
      handlers.say(`the certificate in ${files.cert} was renewed: new connections use it`);
    } catch (error) {
      const what = error instanceof HelioError ? error.what : String(error);
      if (lastError === what && reported !== what) {
        reported = what;
        handlers.say(`${what} The previous certificate stays in use.`);
      }
      lastError = what;
    }
  };
  const timer = setInterval(poll, everyMs);
  timer.unref();
  return () => clearInterval(timer);
}
