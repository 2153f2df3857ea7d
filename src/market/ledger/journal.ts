import { createHash } from 'node:crypto';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { type Entered, enter, forgetTransfers, imbalanceOf, type Ledger, newLedger } from './ledger.ts';

/**
 * What the market did, one record after the other, each with the hash of all before it. Whoever once saw a hash notices when anything before it is changed. The
 * content has a hash of its own: so the chain can be shown whole to anybody, and each record's content only to those whom it concerns.
 */
export interface JournalRecord {
  /** From 1, without gaps. */
  readonly number: number;
  /** Seconds since 1970. */
  readonly atS: number;
  /** Who asked for it; null: the market's clock. */
  readonly by: string | null;
  readonly events: readonly JournalEvent[];
  readonly entries: readonly Entered[];
}

/** What happened to something of the market, as `{kind: 'lease-closed', id: …, reason: …}`. */
export interface JournalEvent {
  readonly kind: string;
  readonly id: string;
  readonly reason?: string;
}

/** A record as it is kept: its text is what was hashed. */
export interface KeptJournalRecord {
  readonly number: number;
  /** Null where the content is not for whoever asks. */
  readonly text: string | null;
  readonly contentHash: string;
  readonly hash: string;
}

export interface ChainHead {
  readonly number: number;
  readonly hash: string;
}
export const NO_RECORDS: ChainHead = { number: 0, hash: '' };

const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex');
const linked = (before: string, contentHash: string): string => sha256(`${before}\n${contentHash}`);

export function appendTo(head: ChainHead, content: Omit<JournalRecord, 'number'>): KeptJournalRecord {
  const number = head.number + 1;
  const text = JSON.stringify({ number, ...content } satisfies JournalRecord);
  const contentHash = sha256(text);
  return { number, text, contentHash, hash: linked(head.hash, contentHash) };
}

/** Of one's own journal, or one that was checked. */
export const readRecord = (text: string): JournalRecord => JSON.parse(text) as JournalRecord;

/** Of a journal that somebody else shows: what moves credits has to be known, as whoever checks it would count wrongly. */
const foreignSchema = z.object({
  number: z.int(),
  atS: z.number(),
  entries: z.array(
    z.object({
      kind: z.enum(['pay', 'pend', 'post', 'void']),
      id: z.string(),
      from: z.string(),
      to: z.string(),
      amountMicro: z.int(),
      what: z.string(),
    }),
  ),
});

function readForeign(number: number, text: string): z.output<typeof foreignSchema> {
  const { success, data, error } = foreignSchema.safeParse(parsed(text));
  if (!success)
    throw broken(number, `this version cannot read it (${z.prettifyError(error).replaceAll('\n', ' ').slice(0, 200)})`);
  if (data.number !== number) throw broken(number, `its content says that it is record ${data.number}`);
  return data;
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Records after which transfers that ended long ago are forgotten. */
const TIDY_EVERY = 10_000;

/**
 * Checks a journal from its first record on: that it is whole and unchanged, and, where all contents are shown, that each transfer was covered and the books add up.
 *
 * @throws HelioError HELIO-7004 naming the first record that is wrong
 */
export class JournalCheck {
  readonly ledger: Ledger = newLedger();
  #head: ChainHead = NO_RECORDS;
  #isWhole = true;

  get head(): ChainHead {
    return this.#head;
  }

  /** Whether every content was shown, so that {@link ledger} has all balances. */
  get isWhole(): boolean {
    return this.#isWhole;
  }

  take({ number, text, contentHash, hash }: KeptJournalRecord): void {
    if (number !== this.#head.number + 1) throw broken(number, `it follows record ${this.#head.number}`);
    if (text !== null && sha256(text) !== contentHash) throw broken(number, 'its content was changed');
    if (linked(this.#head.hash, contentHash) !== hash)
      throw broken(number, 'its hash does not follow from those before');
    this.#head = { number, hash };
    if (text === null) this.#isWhole = false;
    if (!this.#isWhole || text === null) return;
    const { entries, atS } = readForeign(number, text);
    try {
      for (const entry of entries) enter(this.ledger, entry, atS);
    } catch (error) {
      throw broken(number, error instanceof HelioError ? error.what : String(error));
    }
    if (number % TIDY_EVERY === 0) forgetTransfers(this.ledger, atS);
    this.ledger.accounts.keep();
    this.ledger.transfers.keep();
  }

  /** After the last record. */
  end(): void {
    const wrong = this.#isWhole ? imbalanceOf(this.ledger) : undefined;
    if (wrong !== undefined) throw broken(this.#head.number, wrong);
  }
}

const broken = (number: number, why: string): HelioError =>
  new HelioError(
    'HELIO-7004',
    `The journal is broken at record ${number}: ${why}.`,
    'Do not trust its balances; ask the operator for a copy from before, and keep this one as evidence.',
  );
