import { execFile } from 'node:child_process';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { parseCredits } from '../ledger/money.ts';

/** An order waits for a bid, and others bid meanwhile. */
const MOST_MS = 2_000;
const MOST_BYTES = 1_024;

/**
 * Asks a program of the provider's own what an hour of an island costs for an order.
 *
 * @param asked what it reads as JSON @returns undefined where it says no @throws HelioError HELIO-7001 when it fails, prints something else, or takes too long: then there is no bid
 */
export async function scriptPriceMicro(script: string, asked: object): Promise<number | undefined> {
  const said = await answerOf(script, JSON.stringify(asked));
  return said === 'no' ? undefined : parseCredits(said);
}

function answerOf(script: string, question: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { timeout: MOST_MS, killSignal: 'SIGKILL', maxBuffer: MOST_BYTES } as const;
    const child = execFile(script, [], options, (error, stdout) => {
      if (error === null) return resolve(stdout.trim());
      const why = error.killed ? `it took more than ${MOST_MS / 1_000} s` : sanitized(error.message, 200);
      reject(
        new HelioError(
          'HELIO-7001',
          `The price script ${script} gave no price: ${why}.`,
          'It reads JSON, and prints credits for an hour, or no.',
        ),
      );
    });
    // One that does not read is no error: it may have a price for everybody.
    child.stdin?.on('error', () => {}).end(question);
  });
}
