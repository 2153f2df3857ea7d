import { NOTICES_AS_JSON, readNotices } from '../../api/launch/local/child-notices.ts';
import { spawnSelf } from '../../api/launch/local/local-run.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { lineOf, type Notice } from '../../util/notices.ts';

/** How long a stopped command may take to exit before it is killed. */
const STOP_TIMEOUT_MS = 30_000;

/**
 * Runs a CLI command with `--json --exit-on-stdin-close` in its own process.
 * @param say receives the lines of its standard error
 * @returns its result, or undefined if `signal` stopped it
 * @throws HelioError the command's error
 */
export async function runCommandProcess(
  args: readonly string[],
  say: (line: string, notice: Notice) => void,
  signal: AbortSignal,
  environment: NodeJS.ProcessEnv = {},
): Promise<object | undefined> {
  if (signal.aborted) return undefined;
  const child = spawnSelf([...args, '--json', '--exit-on-stdin-close'], 'pipe', { ...environment, ...NOTICES_AS_JSON });
  let killer: NodeJS.Timeout | undefined;
  const stop = (): void => {
    child.stdin!.end();
    killer = setTimeout(() => child.kill('SIGKILL'), STOP_TIMEOUT_MS);
  };
  signal.addEventListener('abort', stop);
  let [output, lastLine] = ['', ''];
  child.stdin!.on('error', () => {});
  child.stdout!.setEncoding('utf8').on('data', (text: string) => {
    output += text;
  });
  readNotices(child, (notice) => {
    lastLine = lineOf(notice);
    say(lastLine, notice);
  });
  const status = await new Promise((resolve) => child.once('close', resolve).once('error', resolve));
  signal.removeEventListener('abort', stop);
  clearTimeout(killer);
  if (signal.aborted) return undefined;
  const result = tryParseJson(output) as { kind?: string; code: ErrorCode; what: string; remedy: string } | undefined;
  if (result?.kind === 'error') throw new HelioError(result.code, result.what, result.remedy);
  if (status === 0 && result !== undefined) return result;
  throw new HelioError(
    'HELIO-5002',
    `\`heliotrope ${args[0]}\` ended unexpectedly (${status ?? child.signalCode}): ${lastLine.trim()}`,
    'Check free memory with `heliotrope doctor`, and try again.',
  );
}
