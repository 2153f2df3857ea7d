/** How the `community` commands call their server and print its response. */
import { HelioError } from '../../util/errors.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';
import { askHost } from '../common/host-client.ts';

/** @throws HelioError HELIO-4002 if no community server runs in the runs folder */
export async function ask<T>(
  context: CommandContext,
  method: 'GET' | 'POST' | 'PATCH' | 'DELETE',
  at: string,
  body?: object,
): Promise<T> {
  await askHost(undefined, context, 'GET', '/v1/community').catch((cause: unknown) => {
    if (!(cause instanceof HelioError) || !['HELIO-4002', 'HELIO-1005'].includes(cause.code)) throw cause;
    const remedy = 'Start one with `heliotrope community serve`, or give its --runs FOLDER.';
    throw new HelioError('HELIO-4002', `No community server runs in ${context.runs}.`, remedy, { cause });
  });
  return askHost<T>(undefined, context, method, at, body);
}

export function printResult({ json }: CommandContext, value: object, lines: readonly string[]): number {
  if (json) printJson(value);
  else for (const line of lines) print(line);
  return 0;
}
