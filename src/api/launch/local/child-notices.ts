import type { ChildProcess } from 'node:child_process';
import { createInterface } from 'node:readline';
import { tryParseJson } from '../../../util/attempt.ts';
import type { Notice } from '../../../util/notices.ts';

/** The environment in which a child command prints each notice as a line of JSON, with its code. */
export const NOTICES_AS_JSON = { HELIOTROPE_NOTICES: 'json' } as const;

/**
 * Reads the standard error of a child that was started with {@link NOTICES_AS_JSON}.
 * @param take also receives the lines that are plain text: errors, and the output of Node, libraries and Python islands
 */
export function readNotices(child: ChildProcess, take: (notice: Notice, isPlainText: boolean) => void): void {
  createInterface({ input: child.stderr! }).on('line', (line) => {
    const notice = (tryParseJson(line) as { readonly notice?: Notice } | null | undefined)?.notice;
    if (typeof notice?.sentence === 'string') take(notice, false);
    else take({ sentence: line }, true);
  });
}
