import { createHash } from 'node:crypto';
import { appendFileSync, createReadStream } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { damagedFile, readStoredText, withFields } from '../../../util/json-file.ts';
import type { CoordinatorConnection } from '../../core/platform.ts';

/** One line of the log of all that an island sent. Entries are hash-chained, so a change or removal is detected. */
export interface AuditEntry {
  /** Unix time in seconds. */
  readonly atS: number;
  /** The message as sent, or a transfer's header. */
  readonly sent: Readonly<Record<string, unknown>> & { readonly kind: string };
  readonly bytes: number;
  /** For a transfer, the hash of its payload (see frames in docs/reference/protocol.md). */
  readonly sha256?: string;
}
type Line = AuditEntry & { readonly hash: string };

const START = '0'.repeat(64);

const hashOf = (before: string, entry: AuditEntry): string =>
  createHash('sha256')
    .update(`${before}\n${JSON.stringify(entry)}`)
    .digest('hex');

const lineSchema = withFields<Line>(
  z.object({ atS: z.number(), sent: z.object({ kind: z.string() }), bytes: z.number(), hash: z.string() }),
);

function lastHashIn(file: string): string {
  const text = readStoredText(file);
  if (text === undefined) return START;
  const { data } = lineSchema.safeParse(tryParseJson(text.trimEnd().split('\n').at(-1)!));
  if (data !== undefined) return data.hash;
  throw damagedFile(
    file,
    text === '' ? 'it is empty' : 'its last line is not a complete entry',
    'After a crash or a full disk, delete that line: its message was not sent. Or rename the file to begin a new log.',
  );
}

export class AuditFile {
  readonly #file: string;
  readonly #nowS: () => number;
  #last: string;

  /** Appends to the log if it exists. @throws DamagedFileError if its hash chain cannot be continued */
  constructor(file: string, nowS: () => number) {
    this.#file = file;
    this.#nowS = nowS;
    makeFolder(path.dirname(file));
    this.#last = lastHashIn(file);
  }

  /** Call before sending. @throws HelioError HELIO-3002 to 3004 if the write fails; nothing is then sent */
  add(sent: AuditEntry['sent'], bytes: number, sha256?: string): void {
    const entry = { atS: Math.floor(this.#nowS()), sent, bytes, ...(sha256 === undefined ? {} : { sha256 }) };
    const hash = hashOf(this.#last, entry);
    try {
      appendFileSync(this.#file, `${JSON.stringify({ ...entry, hash })}\n`, { mode: 0o600 });
    } catch (error) {
      throw explainSystemError(error, `write ${this.#file}`);
    }
    this.#last = hash;
  }

  /** Wraps a connection so that every outgoing message and transfer is logged. */
  over(inner: CoordinatorConnection): CoordinatorConnection {
    return {
      send: (message) => {
        this.add(withoutSecrets(message), Buffer.byteLength(JSON.stringify(message)));
        inner.send(message);
      },
      transfer: (packed, from) => {
        this.add(packed.content, packed.payload.length - from, packed.hash);
        return inner.transfer(packed, from);
      },
      next: (timeoutMs) => inner.next(timeoutMs),
      wake: () => inner.wake(),
      sleep: () => inner.sleep(),
      awaken: () => inner.awaken(),
      get beginnings() {
        return inner.beginnings;
      },
      close: () => inner.close(),
    };
  }
}

/** Replaces the invitation with its hash: the log is shared, and an invitation grants access to the run. */
function withoutSecrets<T extends { readonly kind: string }>(message: T): T {
  if (!('invitation' in message) || typeof message.invitation !== 'string') return message;
  return { ...message, invitation: `SHA-256 ${createHash('sha256').update(message.invitation).digest('hex')}` };
}

/** Yields the entries in order. `isGenuine` is true while the hash chain is intact. */
export async function* readAudit(file: string): AsyncGenerator<Line & { readonly isGenuine: boolean }> {
  let before = START;
  let isGenuine = true;
  for await (const line of createInterface({ input: createReadStream(file) })) {
    const { hash, ...entry } = lineOf(line, file);
    isGenuine &&= hash === hashOf(before, entry);
    before = hash;
    yield { ...entry, hash, isGenuine };
  }
}

function lineOf(text: string, file: string): Line {
  const { data } = lineSchema.safeParse(tryParseJson(text));
  if (data !== undefined) return data;
  throw new HelioError(
    'HELIO-3001',
    `${file} is not a site's audit log: ${text.slice(0, 40)} is not an entry.`,
    "Pass the site's audit.jsonl. `heliotrope join … --contract` prints its path.",
  );
}
