import { execFile } from 'node:child_process';
import { HelioError } from '../../../util/errors.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { parseCredits } from '../../core/ledger/money.ts';

/** Kept short, because other providers are bidding meanwhile. */
const TIMEOUT_MS = 2_000;
const MAX_OUTPUT_BYTES = 1_024;

/**
 * Runs the provider's price script to get the hourly price of an island for an order.
 *
 * @param asked written to the script's stdin as JSON
 * @returns micro-credits per hour; undefined if the script prints "no"
 * @throws HelioError HELIO-7001 if the script fails, times out or prints anything else
 */
export async function scriptPriceMicro(script: string, asked: object): Promise<number | undefined> {
  const output = await runScript(script, JSON.stringify(asked));
  return output === 'no' ? undefined : parseCredits(output);
}

function runScript(script: string, input: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { timeout: TIMEOUT_MS, killSignal: 'SIGKILL', maxBuffer: MAX_OUTPUT_BYTES } as const;
    const child = execFile(script, [], options, (error, stdout) => {
      if (error === null) return resolve(stdout.trim());
      const why = error.killed ? `it took more than ${TIMEOUT_MS / 1_000} s` : sanitized(error.message, 200);
      reject(
        new HelioError(
          'HELIO-7001',
          `The price script ${script} returned no price: ${why}.`,
          'It must read JSON from stdin and print a price in credits per hour, or "no".',
        ),
      );
    });
    // A script with a fixed price may exit without reading stdin.
    child.stdin?.on('error', () => {}).end(input);
  });
}
