import { createHash } from 'node:crypto';
import { appendFileSync, createReadStream, existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import type { CoordinatorConnection } from '../host.ts';

/**
 * All that an island has sent, one entry a line. Each has the hash of the one before it in its own, so that none can be changed or taken out later without all
 * after it being others.
 */
export interface AuditEntry {
  /** Seconds since 1970. */
  readonly atS: number;
  /** A message as it was sent, or what is said of a transfer. */
  readonly sent: Readonly<Record<string, unknown>> & { readonly kind: string };
  readonly bytes: number;
  /** Of a transfer: of its payload (docs/protocol.md, frames). */
  readonly sha256?: string;
}
type Line = AuditEntry & { readonly hash: string };

const START = '0'.repeat(64);

const hashOf = (before: string, entry: AuditEntry): string =>
  createHash('sha256')
    .update(`${before}\n${JSON.stringify(entry)}`)
    .digest('hex');

export class AuditFile {
  readonly #file: string;
  readonly #nowS: () => number;
  #last: string;

  /** Goes on with one that is there. */
  constructor(file: string, nowS: () => number) {
    this.#file = file;
    this.#nowS = nowS;
    makeFolder(path.dirname(file));
    const lines = existsSync(file) ? readFileSync(file, 'utf8').trimEnd().split('\n') : [];
    this.#last = lines.length === 0 ? START : (JSON.parse(lines.at(-1)!) as Line).hash;
  }

  /** Written before it is sent. @throws HelioError HELIO-3002 to 3004 when it cannot be: then nothing leaves */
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

  /** A connection whose every word is written down. */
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

/** The log is printed and filed: whoever has an invitation can join with it. */
function withoutSecrets<T extends { readonly kind: string }>(message: T): T {
  if (!('invitation' in message) || typeof message.invitation !== 'string') return message;
  return { ...message, invitation: `SHA-256 ${createHash('sha256').update(message.invitation).digest('hex')}` };
}

/** Entries in order, each with whether it and all before it are as they were written. */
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
  try {
    return JSON.parse(text) as Line;
  } catch (error) {
    throw new HelioError(
      'HELIO-3001',
      `${file} is no record of what a site has sent: ${text.slice(0, 40)} is not JSON.`,
      'Name its audit.jsonl: `heliotrope join … --contract` says where it is.',
      { cause: error },
    );
  }
}
